//! The devices that a node runs, by index.

use std::ops::Index;
use std::sync::atomic::{AtomicUsize, Ordering::Acquire, Ordering::Release};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::config::DEVICES_MAX;
use crate::device::running::Device;

/// The devices that a node runs, by index, from 0. The table grows while the node runs, and nothing is removed from it,
/// so that an index means the same device for as long as the node lives. A lookup costs two loads.
pub struct DeviceTable {
    places: Box<[OnceLock<Arc<Device>>; DEVICES_MAX]>,
    len: AtomicUsize,
    /// Held while a device is added.
    adding: Mutex<()>,
}

/// The device table is full: the node has run the maximum number of devices since it started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot start another device: the node has run {DEVICES_MAX} devices since it started. Restart the node")]
pub struct TableFull;

impl DeviceTable {
    /// # Panics
    /// If there are more than [`DEVICES_MAX`].
    pub fn new(devices: impl IntoIterator<Item = Arc<Device>>) -> DeviceTable {
        let places = DeviceTable {
            places: Box::new([const { OnceLock::new() }; DEVICES_MAX]),
            len: AtomicUsize::new(0),
            adding: Mutex::default(),
        };
        devices.into_iter().for_each(|device| places.add(device).expect("no node has that many devices"));
        places
    }

    /// Returns the index that the next device gets.
    ///
    /// # Errors
    /// If the table is full.
    pub fn next(&self) -> Result<u16, TableFull> {
        let place = self.len();
        if place < DEVICES_MAX { Ok(place as u16) } else { Err(TableFull) }
    }

    /// Adds a device at the next index, for which it was created.
    ///
    /// # Errors
    /// If the table is full.
    ///
    /// # Panics
    /// If the device was created for another index.
    pub fn add(&self, device: Arc<Device>) -> Result<(), TableFull> {
        let _one = self.adding.lock();
        let place = self.next()?;
        assert_eq!(device.index, place, "it gets the index that it was created for");
        // This cannot fail, because devices are added only under this lock.
        let _ = self.places[usize::from(place)].set(device);
        self.len.store(usize::from(place) + 1, Release);
        Ok(())
    }

    pub fn len(&self) -> usize {
        self.len.load(Acquire)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn iter(&self) -> <&DeviceTable as IntoIterator>::IntoIter {
        self.into_iter()
    }
}

impl Index<usize> for DeviceTable {
    type Output = Arc<Device>;

    #[inline(always)]
    fn index(&self, place: usize) -> &Arc<Device> {
        self.places[place].get().expect("every shard belongs to a device of the table")
    }
}

impl<'a> IntoIterator for &'a DeviceTable {
    type Item = &'a Arc<Device>;
    type IntoIter = std::iter::FilterMap<
        std::slice::Iter<'a, OnceLock<Arc<Device>>>,
        fn(&'a OnceLock<Arc<Device>>) -> Option<&'a Arc<Device>>,
    >;

    fn into_iter(self) -> Self::IntoIter {
        self.places[..self.len()].iter().filter_map(OnceLock::get)
    }
}
