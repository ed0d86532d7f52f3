//! Chooses the resource attributes that become labels of `target_info`. Joins need that series,
//! so an attribute over a limit is left out instead of costing the whole series.

use crate::Settings;
use crate::defect::{ATTRIBUTES_MAX, Defect, TEXT_BYTES_MAX};
use crate::messages::Attribute;
use crate::names::put_label_name;
use crate::value::put_value;

/// Longer attributes, such as command lines, are the first to be left out.
const SHORT_BYTES_MAX: usize = 512;
/// The namespaces of the attributes that queries usually join on. They are the last to be left out.
const PREFERRED: [&[u8]; 6] =
    [b"cloud.", b"container.", b"deployment.", b"host.", b"k8s.", b"service."];
/// Parts of the keys in those namespaces that users add in any number.
const USER_DEFINED: [&[u8]; 2] = [b"label", b"annotation"];

/// The limits on the labels of one series. The default has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LabelLimits {
    pub names_max: usize,
    pub name_bytes_max: usize,
    pub value_bytes_max: usize,
    /// Length of all names and values together.
    pub bytes_max: usize,
}

impl Default for LabelLimits {
    fn default() -> LabelLimits {
        LabelLimits {
            names_max: usize::MAX,
            name_bytes_max: usize::MAX,
            value_bytes_max: usize::MAX,
            bytes_max: usize::MAX,
        }
    }
}

struct Candidate<'a> {
    attribute: Attribute<'a>,
    /// Length of the label's name and value.
    bytes: usize,
}

impl<'a> Candidate<'a> {
    /// Candidates are kept in this order. It does not depend on their order in the request, so a
    /// resource always gives the same series.
    fn rank(&self) -> (bool, bool, &'a [u8]) {
        let key = self.attribute.key;
        let is_preferred = PREFERRED.iter().any(|prefix| key.starts_with(prefix))
            && !key.split(|byte| *byte == b'.').any(|part| USER_DEFINED.contains(&part));
        (self.bytes > SHORT_BYTES_MAX, !is_preferred, key)
    }
}

/// The attributes of one resource. The buffers serve all resources of a request.
#[derive(Default)]
pub(crate) struct TargetAttributes<'a> {
    candidates: Vec<Candidate<'a>>,
    text: Vec<u8>,
    /// The key of an attribute that was left out.
    pub left_out: Option<&'a [u8]>,
}

impl<'a> TargetAttributes<'a> {
    pub(crate) fn clear(&mut self) {
        self.candidates.clear();
    }

    /// Adds an attribute if it can be a label. Fails only for a broken message.
    pub(crate) fn offer(
        &mut self,
        attribute: Attribute<'a>,
        limits: &LabelLimits,
        settings: &Settings,
    ) -> Result<(), Defect> {
        match self.measure(attribute, settings) {
            Err(broken @ Defect::Broken(_)) => return Err(broken),
            Ok((_, 0)) => {}
            Ok((name, value))
                if name <= limits.name_bytes_max && value <= limits.value_bytes_max =>
            {
                self.candidates.push(Candidate { attribute, bytes: name + value });
            }
            Ok(_) | Err(_) => self.left_out = Some(attribute.key),
        }
        if self.candidates.len() == 2 * ATTRIBUTES_MAX {
            self.keep_best(ATTRIBUTES_MAX, usize::MAX);
        }
        Ok(())
    }

    /// The lengths of the label's name and value.
    fn measure(
        &mut self,
        attribute: Attribute<'_>,
        settings: &Settings,
    ) -> Result<(usize, usize), Defect> {
        self.text.clear();
        put_label_name(&mut self.text, attribute.key, settings)?;
        let name_bytes = self.text.len();
        put_value(&mut self.text, attribute.value)?;
        Ok((name_bytes, self.text.len() - name_bytes))
    }

    /// The attributes that fit in so many labels and bytes.
    pub(crate) fn fitting(
        &mut self,
        names_max: usize,
        bytes_max: usize,
    ) -> impl Iterator<Item = Attribute<'a>> {
        self.keep_best(names_max.min(ATTRIBUTES_MAX), bytes_max.min(TEXT_BYTES_MAX));
        self.candidates.iter().map(|candidate| candidate.attribute)
    }

    fn keep_best(&mut self, mut names_left: usize, mut bytes_left: usize) {
        let bytes: usize = self.candidates.iter().map(|candidate| candidate.bytes).sum();
        if self.candidates.len() <= names_left && bytes <= bytes_left {
            return;
        }
        self.candidates.sort_by_key(Candidate::rank);
        self.candidates.retain(|candidate| {
            let fits = names_left > 0 && candidate.bytes <= bytes_left;
            if fits {
                names_left -= 1;
                bytes_left -= candidate.bytes;
            } else {
                self.left_out = Some(candidate.attribute.key);
            }
            fits
        });
    }
}
