//! Encodes OpenAPI 2 documents in protobuf, which kubectl asks for.
//! <https://github.com/google/gnostic-models/blob/main/openapiv2/OpenAPIv2.proto>

use coracle_object::varint;
use serde_json::Value;

/// How a JSON value is encoded.
#[derive(Debug)]
enum Format {
    Text,
    Bool,
    Integer,
    Double,
    /// Any value, as YAML. JSON is YAML too.
    Any,
    /// A list of any values.
    AnyItems,
    Message(&'static Message),
    /// A message whose numbered field has the value.
    Inside(u32, &'static Format),
    /// The value of `additionalProperties`: a schema, or everything or nothing.
    SchemaOrBool,
    /// An object with arbitrary keys: a message that repeats the numbered field for each key and value.
    Entries(u32, &'static Format),
    /// A parameter of an operation, whose message depends on its `in`.
    Parameter,
}

#[derive(Debug)]
struct Message {
    /// Names in JSON, numbers and formats.
    fields: &'static [(&'static str, u32, Format)],
    /// The number of the field for extensions (`x-…`).
    extensions: u32,
}

use Format::{Any, AnyItems, Bool, Double, Entries, Inside, Integer, Text};

static DOCUMENT: Message = Message {
    fields: &[
        ("swagger", 1, Text),
        ("info", 2, Format::Message(&INFO)),
        ("paths", 8, Entries(2, &Format::Message(&PATH))),
        ("definitions", 9, Entries(1, &Format::Message(&SCHEMA))),
        ("security", 12, Entries(1, &Inside(1, &Text))),
        (
            "securityDefinitions",
            13,
            Entries(1, &Inside(2, &Format::Message(&API_KEY))),
        ),
    ],
    extensions: 16,
};

static INFO: Message = Message {
    fields: &[("title", 1, Text), ("version", 2, Text)],
    extensions: 7,
};

static PATH: Message = Message {
    fields: &[
        ("get", 2, Format::Message(&OPERATION)),
        ("put", 3, Format::Message(&OPERATION)),
        ("post", 4, Format::Message(&OPERATION)),
        ("delete", 5, Format::Message(&OPERATION)),
        ("patch", 8, Format::Message(&OPERATION)),
        ("parameters", 9, Format::Parameter),
    ],
    extensions: 10,
};

static OPERATION: Message = Message {
    fields: &[
        ("tags", 1, Text),
        ("operationId", 5, Text),
        ("produces", 6, Text),
        ("consumes", 7, Text),
        ("parameters", 8, Format::Parameter),
        (
            "responses",
            9,
            Entries(1, &Inside(1, &Format::Message(&RESPONSE))),
        ),
        ("schemes", 10, Text),
    ],
    extensions: 13,
};

static RESPONSE: Message = Message {
    fields: &[
        ("description", 1, Text),
        ("schema", 2, Inside(1, &Format::Message(&SCHEMA))),
    ],
    extensions: 5,
};

// `ParametersItem`, with `Parameter` and, except for bodies, `NonBodyParameter` in it.
static IN_BODY: Format = Inside(1, &Inside(1, &Format::Message(&BODY_PARAMETER)));
static IN_QUERY: Format = Inside(
    1,
    &Inside(2, &Inside(3, &Format::Message(&QUERY_PARAMETER))),
);
static IN_PATH: Format = Inside(1, &Inside(2, &Inside(4, &Format::Message(&PATH_PARAMETER))));

static BODY_PARAMETER: Message = Message {
    fields: &[
        ("name", 2, Text),
        ("in", 3, Text),
        ("required", 4, Bool),
        ("schema", 5, Format::Message(&SCHEMA)),
    ],
    extensions: 6,
};

static QUERY_PARAMETER: Message = Message {
    fields: &[
        ("in", 2, Text),
        ("name", 4, Text),
        ("type", 6, Text),
        ("uniqueItems", 20, Bool),
    ],
    extensions: 23,
};

static PATH_PARAMETER: Message = Message {
    fields: &[
        ("required", 1, Bool),
        ("in", 2, Text),
        ("name", 4, Text),
        ("type", 5, Text),
        ("uniqueItems", 19, Bool),
    ],
    extensions: 22,
};

static SCHEMA: Message = Message {
    fields: &[
        ("$ref", 1, Text),
        ("format", 2, Text),
        ("title", 3, Text),
        ("description", 4, Text),
        ("multipleOf", 6, Double),
        ("maximum", 7, Double),
        ("exclusiveMaximum", 8, Bool),
        ("minimum", 9, Double),
        ("exclusiveMinimum", 10, Bool),
        ("maxLength", 11, Integer),
        ("minLength", 12, Integer),
        ("pattern", 13, Text),
        ("maxItems", 14, Integer),
        ("minItems", 15, Integer),
        ("uniqueItems", 16, Bool),
        ("maxProperties", 17, Integer),
        ("minProperties", 18, Integer),
        ("required", 19, Text),
        ("enum", 20, AnyItems),
        ("additionalProperties", 21, Format::SchemaOrBool),
        ("type", 22, Inside(1, &Text)),
        ("items", 23, Inside(1, &Format::Message(&SCHEMA))),
        ("properties", 25, Entries(1, &Format::Message(&SCHEMA))),
        ("externalDocs", 29, Format::Message(&EXTERNAL_DOCS)),
        ("example", 30, Any),
    ],
    extensions: 31,
};

static EXTERNAL_DOCS: Message = Message {
    fields: &[("description", 1, Text), ("url", 2, Text)],
    extensions: 3,
};

static API_KEY: Message = Message {
    fields: &[
        ("type", 1, Text),
        ("name", 2, Text),
        ("in", 3, Text),
        ("description", 4, Text),
    ],
    extensions: 5,
};

/// Encodes a document or a part of it. The encoded parts of a document can be sent one after the other, because protobuf
/// merges messages that follow each other: <https://protobuf.dev/programming-guides/encoding/#last-one-wins>
pub fn encode(document: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_fields(&mut bytes, &DOCUMENT, document);
    bytes
}

fn write_fields(into: &mut Vec<u8>, message: &Message, object: &Value) {
    for (name, value) in object.as_object().into_iter().flatten() {
        if name.starts_with("x-") {
            write_entry(into, message.extensions, name, &Any, value);
            continue;
        }
        let field = message.fields.iter().find(|(known, ..)| known == name);
        // Documents of extension servers have further fields, such as descriptions of operations.
        if let Some((_, number, format)) = field {
            write(into, *number, format, value);
        }
    }
}

/// Writes a field. Arrays repeat it.
fn write(into: &mut Vec<u8>, number: u32, format: &Format, value: &Value) {
    match (format, value) {
        (Inside(inner, format), _) => {
            write_message(into, number, |into| write(into, *inner, format, value));
        }
        (AnyItems, Value::Array(items)) => {
            for item in items {
                write(into, number, &Any, item);
            }
        }
        (Any | AnyItems, _) => write_message(into, number, |into| {
            write_bytes(into, 2, value.to_string().as_bytes());
        }),
        (_, Value::Array(items)) => {
            for item in items {
                write(into, number, format, item);
            }
        }
        (Text, _) => write_bytes(into, number, value.as_str().unwrap_or_default().as_bytes()),
        (Bool, _) => {
            varint::write(into, u64::from(number) << 3);
            varint::write(into, value.as_bool().unwrap_or_default().into());
        }
        (Integer, _) => {
            varint::write(into, u64::from(number) << 3);
            // Negative numbers have the bits of their 64-bit form.
            varint::write(into, value.as_i64().unwrap_or_default() as u64);
        }
        (Double, _) => {
            varint::write(into, u64::from(number) << 3 | 1);
            let double = value.as_f64().unwrap_or_default();
            into.extend_from_slice(&double.to_le_bytes());
        }
        (Format::SchemaOrBool, _) => {
            const SCHEMAS: &Format = &Inside(1, &Format::Message(&SCHEMA));
            let format = if value.is_boolean() {
                &Inside(2, &Bool)
            } else {
                SCHEMAS
            };
            write(into, number, format, value);
        }
        (Format::Message(message), _) => {
            write_message(into, number, |into| write_fields(into, message, value));
        }
        (Entries(inner, format), _) => write_message(into, number, |into| {
            for (name, value) in value.as_object().into_iter().flatten() {
                write_entry(into, *inner, name, format, value);
            }
        }),
        (Format::Parameter, _) => {
            let format = match value["in"].as_str() {
                Some("body") => &IN_BODY,
                Some("path") => &IN_PATH,
                _ => &IN_QUERY,
            };
            write(into, number, format, value);
        }
    }
}

/// Writes a key and its value, as protobuf encodes maps.
fn write_entry(into: &mut Vec<u8>, number: u32, name: &str, format: &Format, value: &Value) {
    write_message(into, number, |into| {
        write_bytes(into, 1, name.as_bytes());
        write(into, 2, format, value);
    });
}

fn write_message(into: &mut Vec<u8>, number: u32, write: impl FnOnce(&mut Vec<u8>)) {
    let mut message = Vec::new();
    write(&mut message);
    write_bytes(into, number, &message);
}

/// Writes a field of wire type 2: text, bytes or a message.
fn write_bytes(into: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    varint::write(into, u64::from(number) << 3 | 2);
    varint::write(into, bytes.len() as u64);
    into.extend_from_slice(bytes);
}
