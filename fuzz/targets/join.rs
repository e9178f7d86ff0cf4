//! Input from nodes that are not members yet: join tokens and join requests.

use coracle_mesh::join::decode_request;
use coracle_records::join_token::text::Token;

pub fn run(bytes: &[u8]) {
    if let Ok((request, _, _)) = decode_request(bytes) {
        assert!(!request.name.contains('/') && !request.name.is_empty());
    }
    if let Ok(text) = std::str::from_utf8(bytes)
        && let Ok(token) = text.parse::<Token>()
    {
        assert_eq!(token.to_string().parse(), Ok(token));
    }
}
