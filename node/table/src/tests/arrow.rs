//! Reads exported columns as a consumer in C would, with the structs as Arrow's specification declares them.

use std::ffi::{CStr, c_char, c_void};
use std::{ptr, slice};

use super::*;
use crate::{ArrowArray, ArrowSchema};

#[repr(C)]
struct CSchema {
    format: *const c_char,
    name: *const c_char,
    metadata: *const c_char,
    flags: i64,
    n_children: i64,
    children: *mut *mut CSchema,
    dictionary: *mut CSchema,
    release: Option<unsafe extern "C" fn(*mut CSchema)>,
    private_data: *mut c_void,
}

#[repr(C)]
struct CArray {
    length: i64,
    null_count: i64,
    offset: i64,
    n_buffers: i64,
    n_children: i64,
    buffers: *mut *const c_void,
    children: *mut *mut CArray,
    dictionary: *mut CArray,
    release: Option<unsafe extern "C" fn(*mut CArray)>,
    private_data: *mut c_void,
}

/// Returns one value in the form of [`columns::value`].
///
/// # Safety
/// The structs belong together and have not been released.
unsafe fn read(schema: &CSchema, array: &CArray, i: usize) -> Value {
    assert!((i as i64) < array.length && array.offset == 0 && array.n_children == schema.n_children);
    // SAFETY: the interface defines the target of each pointer, for a position below the length.
    unsafe {
        let buffers = slice::from_raw_parts(array.buffers, array.n_buffers as usize);
        assert!(buffers.iter().all(|buffer| buffer.addr().is_multiple_of(8)));
        let bit = |buffer: usize| *buffers[buffer].cast::<u8>().add(i / 8) >> (i % 8) & 1 == 1;
        let range = || *buffers[1].cast::<i32>().add(i) as usize..*buffers[1].cast::<i32>().add(i + 1) as usize;
        let child = |child: usize, i| read(&**schema.children.add(child), &**array.children.add(child), i);
        let name = |child: usize| CStr::from_ptr((**schema.children.add(child)).name).to_str().unwrap();
        match (CStr::from_ptr(schema.format).to_str().unwrap(), buffers.len()) {
            _ if array.null_count > 0 && !bit(0) => Value::Null,
            ("b", 2) => json!(bit(1)),
            ("C", 2) => json!(*buffers[1].cast::<u8>().add(i)),
            ("S", 2) => json!(*buffers[1].cast::<u16>().add(i)),
            ("I", 2) => json!(*buffers[1].cast::<u32>().add(i)),
            ("L", 2) => json!(*buffers[1].cast::<u64>().add(i)),
            ("c", 2) => json!(*buffers[1].cast::<i8>().add(i)),
            ("s", 2) => json!(*buffers[1].cast::<i16>().add(i)),
            ("i", 2) => json!(*buffers[1].cast::<i32>().add(i)),
            ("l", 2) => json!(*buffers[1].cast::<i64>().add(i)),
            ("f", 2) => json!(*buffers[1].cast::<f32>().add(i)),
            ("g", 2) => json!(*buffers[1].cast::<f64>().add(i)),
            ("u", 3) => json!(str::from_utf8(&slice::from_raw_parts(buffers[2].cast(), range().end)[range()]).unwrap()),
            ("+l", 2) => range().map(|item| child(0, item)).collect(),
            ("+w:3", 1) => (3 * i..3 * i + 3).map(|item| child(0, item)).collect(),
            ("+s", 1) => (0..schema.n_children as usize).map(|field| (name(field), child(field, i))).collect(),
            other => panic!("unexpected format and number of buffers: {other:?}"),
        }
    }
}

#[test]
fn a_consumer_reads_the_same_values_and_may_keep_a_child() {
    let mut dice = Dice::new(6);
    let samples: Vec<Sample> = samples().into_iter().chain((0..50).map(|_| dice.garbage())).collect();
    let columns =
        rows(Some("balance, _name, active, rate, score, history, pair, status, owner, visits"), &samples).columns();
    let row = |i| columns.iter().map(|column| (column.name(), columns::value(column, i))).collect();
    let expected: Vec<Value> = (0..samples.len()).map(row).collect();
    let balances = columns.get("balance").unwrap().values::<i64>().unwrap().as_ptr();
    let (mut schema, mut array) = columns.into_arrow();
    // SAFETY: the structs have the same layout. They are moved and released as the interface describes.
    unsafe {
        let schema = ptr::from_mut::<ArrowSchema>(&mut schema).cast::<CSchema>();
        let array = ptr::from_mut::<ArrowArray>(&mut array).cast::<CArray>();
        for (i, expected) in expected.iter().enumerate() {
            assert_eq!(read(&*schema, &*array, i), *expected);
        }
        assert_eq!(*(**(*array).children).buffers.add(1), balances.cast(), "the values are not copied");

        let (status_schema, status_array) = (*(*schema).children.add(7), *(*array).children.add(7));
        let (mut kept_schema, mut kept_array) = (status_schema.read(), status_array.read());
        ((*status_schema).release, (*status_array).release) = (None, None);
        (*schema).release.unwrap()(schema);
        (*array).release.unwrap()(array);
        assert!((*schema).release.is_none() && (*array).release.is_none());

        assert_eq!(read(&kept_schema, &kept_array, 0), expected[0]["status"]);
        kept_schema.release.unwrap()(&mut kept_schema);
        kept_array.release.unwrap()(&mut kept_array);
        assert!(kept_schema.release.is_none() && kept_array.release.is_none());
    }
}
