//! Exports columns through Arrow's C data interface: <https://arrow.apache.org/docs/format/CDataInterface.html>.
//!
//! Each struct owns its memory through its `private_data`, and never points into itself. So a consumer may move a struct, or any
//! child out of its parent, and release each separately.

use std::ffi::{CString, c_char, c_void};
use std::ptr;

use ringhold_actor::time;

use super::buffer::Buffer;
use super::{Column, DataType};

const FLAG_NULLABLE: i64 = 2;

/// The C struct `ArrowSchema`: the names and types of columns.
///
/// Give a consumer a pointer to it, or write it to the place that a consumer provides. Dropping it releases it, unless a consumer
/// has done so or has moved it.
#[derive(Debug)]
#[repr(transparent)]
pub struct ArrowSchema(SchemaFields);

/// The fields of an [`ArrowSchema`], for consumers in Rust.
#[doc(hidden)]
#[derive(Debug)]
#[repr(C)]
pub struct SchemaFields {
    pub format: *const c_char,
    pub name: *const c_char,
    pub metadata: *const c_char,
    pub flags: i64,
    pub n_children: i64,
    pub children: *mut *mut ArrowSchema,
    pub dictionary: *mut ArrowSchema,
    pub release: Option<unsafe extern "C" fn(*mut ArrowSchema)>,
    pub private_data: *mut c_void,
}

/// The C struct `ArrowArray`: the values of columns. It is handed on and released like an [`ArrowSchema`].
#[derive(Debug)]
#[repr(transparent)]
pub struct ArrowArray(ArrayFields);

/// The fields of an [`ArrowArray`], for consumers in Rust.
#[doc(hidden)]
#[derive(Debug)]
#[repr(C)]
pub struct ArrayFields {
    pub length: i64,
    pub null_count: i64,
    pub offset: i64,
    pub n_buffers: i64,
    pub n_children: i64,
    pub buffers: *mut *const c_void,
    pub children: *mut *mut ArrowArray,
    pub dictionary: *mut ArrowArray,
    pub release: Option<unsafe extern "C" fn(*mut ArrowArray)>,
    pub private_data: *mut c_void,
}

const _: () = assert!(size_of::<ArrowSchema>() == 72 && size_of::<ArrowArray>() == 80);

// SAFETY: each is the only owner of its memory, and the interface lets a consumer release it on any thread. A shared
// reference exposes only raw pointers.
unsafe impl Send for ArrowSchema {}
// SAFETY: as above.
unsafe impl Sync for ArrowSchema {}
// SAFETY: as above.
unsafe impl Send for ArrowArray {}
// SAFETY: as above.
unsafe impl Sync for ArrowArray {}

struct SchemaMemory {
    format: CString,
    name: CString,
    children: Children<ArrowSchema>,
}

struct ArrayMemory {
    pointers: Vec<*const c_void>,
    _buffers: [Buffer; 3],
    children: Children<ArrowArray>,
}

/// The children of a struct, each in a separate box.
struct Children<T>(Vec<*mut T>);

impl ArrowSchema {
    #[doc(hidden)]
    pub fn fields(&self) -> &SchemaFields {
        &self.0
    }

    pub(super) fn new(column: &Column) -> ArrowSchema {
        let c_text = |text: &str| CString::new(text.replace('\0', "")).expect("its zero bytes were removed");
        let memory = Box::into_raw(Box::new(SchemaMemory {
            format: c_text(&format_of(column)),
            name: c_text(&column.name),
            children: Children::new(column.children.iter().map(ArrowSchema::new)),
        }));
        // SAFETY: the box was just made, and nothing else points to it.
        let owned = unsafe { &mut *memory };
        ArrowSchema(SchemaFields {
            format: owned.format.as_ptr(),
            name: owned.name.as_ptr(),
            metadata: ptr::null(),
            // Whatever its type, a value is null if its parent is, or if its bytes are invalid.
            flags: FLAG_NULLABLE,
            n_children: owned.children.0.len() as i64,
            children: owned.children.0.as_mut_ptr(),
            dictionary: ptr::null_mut(),
            release: Some(release_schema),
            private_data: memory.cast(),
        })
    }
}

impl ArrowArray {
    #[doc(hidden)]
    pub fn fields(&self) -> &ArrayFields {
        &self.0
    }

    pub(super) fn new(column: Column) -> ArrowArray {
        let address = |buffer: &Buffer| buffer.as_slice::<u8>().as_ptr().cast::<c_void>();
        let validity = if column.null_count > 0 { address(&column.validity) } else { ptr::null() };
        let pointers = match column.data_type {
            DataType::Struct | DataType::FixedSizeList(_) => vec![validity],
            DataType::List => vec![validity, address(&column.offsets)],
            DataType::Text => vec![validity, address(&column.offsets), address(&column.data)],
            _ => vec![validity, address(&column.data)],
        };
        let memory = Box::into_raw(Box::new(ArrayMemory {
            pointers,
            _buffers: [column.validity, column.offsets, column.data],
            children: Children::new(column.children.into_iter().map(ArrowArray::new)),
        }));
        // SAFETY: the box was just made, and nothing else points to it.
        let owned = unsafe { &mut *memory };
        ArrowArray(ArrayFields {
            length: column.len as i64,
            null_count: column.null_count as i64,
            offset: 0,
            n_buffers: owned.pointers.len() as i64,
            n_children: owned.children.0.len() as i64,
            buffers: owned.pointers.as_mut_ptr(),
            children: owned.children.0.as_mut_ptr(),
            dictionary: ptr::null_mut(),
            release: Some(release_array),
            private_data: memory.cast(),
        })
    }
}

/// # Safety
/// `schema` was made by [`ArrowSchema::new`], and has been neither released nor moved from.
unsafe extern "C" fn release_schema(schema: *mut ArrowSchema) {
    // SAFETY: such a struct is the only owner of its box.
    unsafe {
        drop(Box::from_raw((*schema).0.private_data.cast::<SchemaMemory>()));
        (*schema).0.release = None;
    }
}

/// # Safety
/// `array` was made by [`ArrowArray::new`], and has been neither released nor moved from.
unsafe extern "C" fn release_array(array: *mut ArrowArray) {
    // SAFETY: such a struct is the only owner of its box.
    unsafe {
        drop(Box::from_raw((*array).0.private_data.cast::<ArrayMemory>()));
        (*array).0.release = None;
    }
}

impl Drop for ArrowSchema {
    fn drop(&mut self) {
        if let Some(release) = self.0.release {
            // SAFETY: a consumer that releases or moves the struct clears its callback.
            unsafe { release(self) }
        }
    }
}

impl Drop for ArrowArray {
    fn drop(&mut self) {
        if let Some(release) = self.0.release {
            // SAFETY: a consumer that releases or moves the struct clears its callback.
            unsafe { release(self) }
        }
    }
}

impl<T> Children<T> {
    fn new(children: impl Iterator<Item = T>) -> Children<T> {
        Children(children.map(|child| Box::into_raw(Box::new(child))).collect())
    }
}

impl<T> Drop for Children<T> {
    fn drop(&mut self) {
        for child in &self.0 {
            // SAFETY: each is a box from `new`. A consumer may move a child's contents out, but the box stays the parent's.
            drop(unsafe { Box::from_raw(*child) });
        }
    }
}

fn format_of(column: &Column) -> String {
    let format = match column.data_type {
        DataType::Bool => "b",
        DataType::U8 => "C",
        DataType::U16 => "S",
        DataType::U32 => "I",
        DataType::U64 => "L",
        DataType::I8 => "c",
        DataType::I16 => "s",
        DataType::I32 | DataType::I64 => match column.time {
            None if column.data_type == DataType::I32 => "i",
            None => "l",
            Some(time::Kind::Date) => "tdD",
            Some(time::Kind::Timestamp) => "tsu:UTC",
            Some(time::Kind::Duration) => "tDu",
        },
        DataType::F32 => "f",
        DataType::F64 => "g",
        DataType::ScaledDecimal(places) => return format!("d:38,{places}"),
        DataType::Decimal => unreachable!("decimals have been scaled, or written as text"),
        DataType::Text => "u",
        DataType::List => "+l",
        DataType::Struct => "+s",
        DataType::FixedSizeList(len) => return format!("+w:{len}"),
    };
    format.into()
}
