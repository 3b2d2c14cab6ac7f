//! A reader that returns its results page by page. The last page is kept, because its answer may be lost with the client's connection.

use ringhold_storage::checkpoints;
use ringhold_wire::wire::table::Page;
use ringhold_wire::wire::{Code, Failed};

/// A page ends once it has this many bytes, or once this many chunks of 32 KiB were read for it.
pub(super) const PAGE_BYTES: usize = 256 << 10;
const PAGE_CHUNKS: usize = 256;
/// After so many chunks, about 0.1 ms, other threads get the core.
const YIELD_CHUNKS: usize = 4;

/// Yields an item for each chunk that may be read for a page. It gives up the core in between, because a thread that a message has
/// woken would otherwise wait for the end of this thread's time slice, whatever their priorities.
pub(super) fn chunks_of_page() -> impl Iterator<Item = ()> {
    (1..=PAGE_CHUNKS).map(|chunk| {
        if chunk.is_multiple_of(YIELD_CHUNKS) {
            std::thread::yield_now();
        }
    })
}

/// A source of pages, which may wait for the disk.
pub(super) trait Pages: Send {
    /// Fills the next page. Returns whether there are more.
    fn fill(&mut self, page: &mut Page) -> Result<bool, NoPage>;
}

/// Why there is no page.
#[derive(Clone)]
pub(super) enum NoPage {
    /// A retry would fail again.
    Refused(Failed),
    /// A retry may succeed.
    Unavailable(String),
}

impl NoPage {
    pub fn refused(code: Code, why: impl ToString) -> NoPage {
        NoPage::Refused(Failed::new(code, why.to_string()))
    }
}

impl From<checkpoints::Error> for NoPage {
    fn from(error: checkpoints::Error) -> NoPage {
        NoPage::Unavailable(error.to_string())
    }
}

pub(super) struct Reader {
    id: u64,
    /// `None` after the last page, and after a failure.
    pages: Option<Box<dyn Pages>>,
    /// The last page, with its number.
    last: Option<(u64, Result<Page, NoPage>)>,
}

impl Reader {
    pub fn new(id: u64, pages: Box<dyn Pages>) -> Reader {
        Reader { id, pages: Some(pages), last: None }
    }

    pub fn has_ended(&self) -> bool {
        self.pages.is_none()
    }

    /// Returns the next page, or the last one again.
    pub fn page(&mut self, number: u64) -> Result<Page, NoPage> {
        let next = match &self.last {
            Some((last, page)) if *last == number => return page.clone(),
            last => last.as_ref().map_or(0, |(last, _)| last + 1),
        };
        let Some(mut pages) = self.pages.take_if(|_| number == next) else {
            return Err(NoPage::refused(Code::InvalidRequest, format!("page {number} was requested out of order")));
        };
        let mut page = Page::default();
        let read = pages.fill(&mut page).map(|has_more| {
            self.pages = has_more.then_some(pages);
            Page { more: has_more.then_some(self.id), ..page }
        });
        self.last.insert((number, read)).1.clone()
    }
}
