//! A resource as a sink sees it.

use crate::messages::Resource;

/// The attributes of a resource, which say who has made its points.
#[derive(Clone, Copy)]
pub struct ResourceAttributes<'a>(pub(crate) Resource<'a>);

impl<'a> ResourceAttributes<'a> {
    /// Each key with its encoded value, in the sender's order.
    pub fn iter(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        self.0.attributes().map_while(Result::ok).map(|attribute| (attribute.key, attribute.value))
    }
}
