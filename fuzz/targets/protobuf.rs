//! Objects that clients send as protobuf.

use coracle_schema::protobuf::decode;

pub fn run(bytes: &[u8]) {
    let _ = decode(bytes);
    let mut body = b"k8s\0".to_vec();
    body.extend_from_slice(bytes);
    if let Ok(object) = decode(&body) {
        assert!(object.is_object());
    }
}
