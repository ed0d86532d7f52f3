//! Messages between nodes that only the same version can decode.

use proto::rpc::Versioned;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;

/// Plans and partial results are internal types of the engine, which any release may change. Raise
/// the last number when they change between releases.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), "/9");

pub fn versioned<T: Serialize>(value: &T) -> Versioned {
    let value = postcard::to_vec(value).expect("a vector has room");
    Versioned { version: VERSION.to_owned(), value: value.into() }
}

pub fn unversioned<T: DeserializeOwned>(message: Option<&Versioned>) -> Result<T, Status> {
    let message = message.filter(|message| message.version == VERSION);
    let message = message.ok_or_else(|| Status::unimplemented(format!("this is {VERSION}")))?;
    postcard::from_bytes(&message.value)
        .map_err(|error| Status::invalid_argument(error.to_string()))
}
