//! I13: the result of a merge has each sample of its sources.

use storage::block::BlockMeta;

use super::i09_bucket_whole::Bucket;
use super::{Contents, missing_from};
use crate::violation::Violation;

/// Checks a new result against those of its sources that the bucket still has.
pub fn check_merged(
    result: &BlockMeta,
    contents: &Contents,
    sources: &Bucket,
) -> Result<(), Violation> {
    let missing = missing_from(&sources.contents, &[contents]);
    let Some((key, t)) = missing.first() else { return Ok(()) };
    Err(Violation::new("I13", format!("the result {} lacks {key} at {t}", result.ulid)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fakes::{bits, contents};

    #[test]
    fn a_result_may_have_more_than_the_sources_that_are_left() {
        let sources = Bucket { contents: contents(&[(5, bits(2))]), ..Bucket::default() };
        let result = BlockMeta::default();
        check_merged(&result, &contents(&[(5, bits(2)), (6, bits(3))]), &sources).unwrap();
        assert!(check_merged(&result, &contents(&[(6, bits(3))]), &sources).is_err());
    }
}
