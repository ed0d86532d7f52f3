//! Byte blocks in size classes, for chunks, label pair ids and symbols: an allocation for each of
//! these would cost more memory.
//!
//! A reference has 32 bits: 5 for the class, 27 for the index. The first four bytes of a freed
//! block link to the next free one of its page. Blocks longer than the largest class are boxed;
//! only symbols with very long values are so long.

/// A reference to no block.
pub(crate) const NONE: u32 = u32::MAX;

const CLASSES: [usize; 27] = [
    8, 16, 24, 32, 40, 48, 56, 64, 96, 128, 160, 192, 224, 256, 320, 384, 448, 512, 640, 768, 896,
    1024, 1280, 1536, 1792, 2048, 2304,
];
/// Class number of boxed blocks.
const BOXED: u32 = 31;
const INDEX_BITS: u32 = 27;
const INDEX_MAX: u32 = (1 << INDEX_BITS) - 1;
/// Callers have fewer things that take a block each, so that no class runs out of numbers.
pub(crate) const BLOCKS_MAX: usize = (1 << INDEX_BITS) - (1 << 22);
const PAGE_BYTES_MAX: usize = 256 << 10;

/// A page has as many blocks as fit, rounded down to a power of two, so that a look-up needs no
/// division.
#[derive(Debug)]
struct Class {
    size: usize,
    /// Blocks of a page, as a power of two.
    page_shift: u32,
    pages: Vec<Page>,
    /// Pages with room. The last one is used first.
    roomy: Vec<u32>,
}

/// A page frees its memory when all its blocks are free. Series grow in step: otherwise they would
/// leave empty pages in each class that they have passed.
#[derive(Debug)]
struct Page {
    bytes: Vec<u8>,
    live: u32,
    free: u32,
}

#[derive(Debug)]
pub(crate) struct Slab {
    classes: [Class; CLASSES.len()],
    boxed: Vec<Box<[u8]>>,
    boxed_free: Vec<u32>,
    /// For the bytes of a block that changes its class.
    moved: Vec<u8>,
    live_bytes: u64,
    held_bytes: u64,
}

impl Default for Slab {
    fn default() -> Slab {
        Slab {
            classes: CLASSES.map(Class::new),
            boxed: Vec::new(),
            boxed_free: Vec::new(),
            moved: Vec::new(),
            live_bytes: 0,
            held_bytes: 0,
        }
    }
}

fn class_of(bytes: usize) -> Option<u32> {
    let at = CLASSES.partition_point(|size| *size < bytes);
    (at < CLASSES.len()).then_some(at as u32)
}

fn split(block: u32) -> (u32, u32) {
    (block >> INDEX_BITS, block & INDEX_MAX)
}

impl Class {
    fn new(size: usize) -> Class {
        let page_shift = (PAGE_BYTES_MAX / size).ilog2();
        Class { size, page_shift, pages: Vec::new(), roomy: Vec::new() }
    }

    /// The page of a block, and the block's number within it.
    #[inline]
    fn place(&self, index: u32) -> (usize, u32) {
        ((index >> self.page_shift) as usize, index & ((1 << self.page_shift) - 1))
    }

    #[inline]
    fn get(&self, index: u32) -> &[u8] {
        let (page, within) = self.place(index);
        let at = within as usize * self.size;
        &self.pages[page].bytes[at..at + self.size]
    }

    #[inline]
    fn get_mut(&mut self, index: u32) -> &mut [u8] {
        let (page, within) = self.place(index);
        let at = within as usize * self.size;
        &mut self.pages[page].bytes[at..at + self.size]
    }

    fn page_bytes(&self) -> usize {
        self.size << self.page_shift
    }

    /// Returns the index of a block, and the bytes by which its page grew.
    fn alloc(&mut self) -> (u32, usize) {
        let number = self.page_with_room();
        let size = self.size;
        let page_bytes = self.page_bytes();
        let page = &mut self.pages[number as usize];
        let fresh = page.free == NONE;
        let within = if fresh { page.extend(size, page_bytes) } else { page.reuse(size) };
        if !page.has_room(page_bytes) {
            self.roomy.pop();
        }
        (number << self.page_shift | within, if fresh { size } else { 0 })
    }

    fn page_with_room(&mut self) -> u32 {
        if let Some(number) = self.roomy.last() {
            return *number;
        }
        let number = self.pages.len() as u32;
        assert!(
            number < 1 << (INDEX_BITS - self.page_shift),
            "BLOCKS_MAX keeps a class below 2^27 blocks"
        );
        self.pages.push(Page { bytes: Vec::new(), live: 0, free: NONE });
        self.roomy.push(number);
        number
    }

    /// Frees a block. Returns the bytes of its page if that is empty now, otherwise 0.
    fn free(&mut self, index: u32) -> u64 {
        let (number, within) = self.place(index);
        let size = self.size;
        let page_bytes = self.page_bytes();
        let page = &mut self.pages[number];
        let was_full = !page.has_room(page_bytes);
        let at = within as usize * size;
        page.bytes[at..at + 4].copy_from_slice(&page.free.to_le_bytes());
        page.free = within;
        page.live -= 1;
        let mut returned = 0;
        if page.live == 0 {
            returned = page.bytes.len() as u64;
            page.bytes = Vec::new();
            page.free = NONE;
        }
        if was_full {
            self.roomy.push(number as u32);
        }
        returned
    }
}

impl Page {
    fn has_room(&self, page_bytes: usize) -> bool {
        self.free != NONE || self.bytes.len() < page_bytes
    }

    /// Adds a block at the end.
    fn extend(&mut self, size: usize, page_bytes: usize) -> u32 {
        if self.bytes.capacity() == 0 {
            self.bytes = Vec::with_capacity(page_bytes);
        }
        let within = (self.bytes.len() / size) as u32;
        self.bytes.resize(self.bytes.len() + size, 0);
        self.live += 1;
        within
    }

    /// Takes the block that was freed last.
    fn reuse(&mut self, size: usize) -> u32 {
        let within = self.free;
        self.free = read_link(&self.bytes[within as usize * size..]);
        self.live += 1;
        within
    }
}

impl Slab {
    /// Allocates a block of at least `bytes`. Its content is undefined.
    pub fn alloc(&mut self, bytes: usize) -> u32 {
        let Some(class) = class_of(bytes) else { return self.alloc_boxed(bytes) };
        let (index, grown) = self.classes[class as usize].alloc();
        self.live_bytes += CLASSES[class as usize] as u64;
        self.held_bytes += grown as u64;
        class << INDEX_BITS | index
    }

    fn alloc_boxed(&mut self, bytes: usize) -> u32 {
        self.live_bytes += bytes as u64;
        self.held_bytes += bytes as u64;
        let fresh = vec![0; bytes].into_boxed_slice();
        let index = match self.boxed_free.pop() {
            Some(index) => {
                self.boxed[index as usize] = fresh;
                index
            }
            None => {
                self.boxed.push(fresh);
                self.boxed.len() as u32 - 1
            }
        };
        BOXED << INDEX_BITS | index
    }

    /// Allocates a block that begins with these bytes.
    pub fn store(&mut self, bytes: &[u8]) -> u32 {
        let block = self.alloc(bytes.len());
        self.get_mut(block)[..bytes.len()].copy_from_slice(bytes);
        block
    }

    /// Frees a block. It must not be used again.
    pub fn free(&mut self, block: u32) {
        let (class, index) = split(block);
        if class == BOXED {
            let bytes = std::mem::take(&mut self.boxed[index as usize]).len() as u64;
            self.live_bytes -= bytes;
            self.held_bytes -= bytes;
            self.boxed_free.push(index);
            return;
        }
        self.live_bytes -= CLASSES[class as usize] as u64;
        self.held_bytes -= self.classes[class as usize].free(index);
    }

    /// The whole block, as long as its class.
    #[inline]
    pub fn get(&self, block: u32) -> &[u8] {
        let (class, index) = split(block);
        if class == BOXED {
            return &self.boxed[index as usize];
        }
        self.classes[class as usize].get(index)
    }

    /// The whole block to write.
    #[inline]
    pub fn get_mut(&mut self, block: u32) -> &mut [u8] {
        let (class, index) = split(block);
        if class == BOXED {
            return &mut self.boxed[index as usize];
        }
        self.classes[class as usize].get_mut(index)
    }

    /// Moves the first `keep` bytes into a block of at least `bytes` and frees the old one.
    pub fn resize(&mut self, block: u32, keep: usize, bytes: usize) -> u32 {
        let size = self.get(block).len();
        if class_of(bytes).is_some_and(|class| CLASSES[class as usize] == size) {
            return block;
        }
        let fresh = self.alloc(bytes);
        let mut moved = std::mem::take(&mut self.moved);
        moved.clear();
        moved.extend_from_slice(&self.get(block)[..keep]);
        self.get_mut(fresh)[..keep].copy_from_slice(&moved);
        self.moved = moved;
        self.free(block);
        fresh
    }

    pub fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// Bytes of blocks in use or free.
    pub fn held_bytes(&self) -> u64 {
        self.held_bytes
    }
}

fn read_link(block: &[u8]) -> u32 {
    u32::from_le_bytes(*block.first_chunk().expect("the smallest class has 8 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn blocks_keep_their_bytes(
            steps in prop::collection::vec((0usize..3000, any::<u8>(), any::<bool>()), 1..300)
        ) {
            let mut slab = Slab::default();
            let mut live: Vec<(u32, Vec<u8>)> = Vec::new();
            for (bytes, fill, free) in steps {
                if free && !live.is_empty() {
                    let (block, _) = live.swap_remove(bytes % live.len());
                    slab.free(block);
                } else {
                    let content = vec![fill; bytes];
                    live.push((slab.store(&content), content));
                }
                for (block, content) in &live {
                    prop_assert_eq!(&slab.get(*block)[..content.len()], content.as_slice());
                }
            }
            for (block, _) in live {
                slab.free(block);
            }
            prop_assert_eq!((slab.live_bytes(), slab.held_bytes()), (0, 0));
        }
    }

    #[test]
    fn a_resized_block_keeps_its_front_and_frees_the_old_one() {
        let mut slab = Slab::default();
        let block = slab.store(&[7; 30]);
        let grown = slab.resize(block, 30, 100);
        assert_eq!(slab.get(grown)[..30], [7; 30]);
        assert_eq!(slab.live_bytes(), 128);
        assert_eq!(slab.alloc(32), block);
    }
}
