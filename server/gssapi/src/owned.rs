//! What the library allocates, released when it is dropped.

use std::ffi::CStr;
use std::fmt;
use std::ptr::null_mut;
use std::slice;
use std::sync::Arc;

use crate::functions::{BufferSet, GssBuffer, GssFunctions, RawHandle};
use crate::{GssError, is_error};

/// Calls a function with room for its second status, and describes a failure. Returns the first status.
pub(crate) fn call(
    functions: &Arc<GssFunctions>,
    function: impl FnOnce(*mut u32) -> u32,
) -> Result<u32, GssError> {
    let mut minor = 0;
    let major = function(&mut minor);
    if is_error(major) { Err(GssError::from_status(functions, major, minor)) } else { Ok(major) }
}

/// Declares the owner of a handle, and the function that releases it.
macro_rules! owner {
    ($(#[$doc:meta])* $name:ident, |$functions:ident, $handle:ident, $minor:ident| $release:expr) => {
        $(#[$doc])*
        pub(crate) struct $name {
            functions: Arc<GssFunctions>,
            handle: RawHandle,
        }

        // SAFETY: MIT krb5 ties no handle to a thread.
        unsafe impl Send for $name {}

        impl Drop for $name {
            fn drop(&mut self) {
                let $functions = &self.functions;
                let $handle = &mut self.handle;
                let mut minor = 0;
                let $minor = &mut minor;
                // SAFETY: the handle is null or came from the library, and is released only here.
                unsafe { $release };
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(stringify!($name))
            }
        }
    };
}

owner!(
    /// Keys of a service.
    OwnedCredentials,
    |functions, handle, minor| (functions.release_cred)(minor, handle)
);
owner!(
    /// A security context.
    OwnedContext,
    |functions, handle, minor| (functions.delete_sec_context)(minor, handle, null_mut())
);
owner!(
    /// A principal.
    OwnedName,
    |functions, handle, minor| (functions.release_name)(minor, handle)
);

// SAFETY: MIT krb5 locks credentials while it uses them, so that several threads may accept tickets with them.
unsafe impl Sync for OwnedCredentials {}

impl OwnedCredentials {
    pub(crate) fn new(functions: &Arc<GssFunctions>, handle: RawHandle) -> OwnedCredentials {
        OwnedCredentials { functions: Arc::clone(functions), handle }
    }

    pub(crate) fn handle(&self) -> RawHandle {
        self.handle
    }

    pub(crate) fn functions(&self) -> &Arc<GssFunctions> {
        &self.functions
    }
}

impl OwnedContext {
    pub(crate) fn new(functions: &Arc<GssFunctions>) -> OwnedContext {
        OwnedContext { functions: Arc::clone(functions), handle: null_mut() }
    }

    pub(crate) fn handle(&self) -> RawHandle {
        self.handle
    }

    pub(crate) fn functions(&self) -> &Arc<GssFunctions> {
        &self.functions
    }

    /// Where the library stores the handle.
    pub(crate) fn slot(&mut self) -> *mut RawHandle {
        &mut self.handle
    }
}

impl OwnedName {
    pub(crate) fn new(functions: &Arc<GssFunctions>) -> OwnedName {
        OwnedName { functions: Arc::clone(functions), handle: null_mut() }
    }

    /// Where the library stores the handle.
    pub(crate) fn slot(&mut self) -> *mut RawHandle {
        &mut self.handle
    }

    /// The name as text.
    pub(crate) fn display(&self) -> Result<String, GssError> {
        let mut text = OwnedBuffer::new(&self.functions);
        call(&self.functions, |minor| {
            // SAFETY: the name came from the library, which allocates the text.
            unsafe { (self.functions.display_name)(minor, self.handle, text.slot(), null_mut()) }
        })?;
        String::from_utf8(text.to_vec())
            .map_err(|_| GssError::without_status("the client's name is not UTF-8"))
    }

    /// An attribute of the name, if the library has verified it.
    pub(crate) fn attribute(&self, attribute: &CStr) -> Option<Vec<u8>> {
        let attribute = GssBuffer::of(attribute.to_bytes());
        let mut value = OwnedBuffer::new(&self.functions);
        let mut display = OwnedBuffer::new(&self.functions);
        let mut authenticated = 0;
        let mut complete = 0;
        // -1 requests the first value.
        let mut more = -1;
        let found = call(&self.functions, |minor| {
            // SAFETY: all pointers are valid for the call, and the library allocates the values.
            unsafe {
                (self.functions.get_name_attribute)(
                    minor,
                    self.handle,
                    &attribute,
                    &mut authenticated,
                    &mut complete,
                    value.slot(),
                    display.slot(),
                    &mut more,
                )
            }
        });
        (found.is_ok() && authenticated != 0).then(|| value.to_vec())
    }
}

/// Bytes that the library has allocated.
pub(crate) struct OwnedBuffer {
    functions: Arc<GssFunctions>,
    buffer: GssBuffer,
}

impl OwnedBuffer {
    pub(crate) fn new(functions: &Arc<GssFunctions>) -> OwnedBuffer {
        OwnedBuffer { functions: Arc::clone(functions), buffer: GssBuffer::EMPTY }
    }

    /// Where the library stores length and address.
    pub(crate) fn slot(&mut self) -> *mut GssBuffer {
        &mut self.buffer
    }

    pub(crate) fn to_vec(&self) -> Vec<u8> {
        copy(&self.buffer)
    }
}

impl Drop for OwnedBuffer {
    fn drop(&mut self) {
        // SAFETY: the buffer is empty or was filled by the library, and is released only here.
        unsafe { (self.functions.release_buffer)(&mut 0, &mut self.buffer) };
    }
}

pub(crate) fn copy(buffer: &GssBuffer) -> Vec<u8> {
    if buffer.value.is_null() || buffer.length == 0 {
        return Vec::new();
    }
    // SAFETY: the library has filled the buffer with `length` bytes.
    unsafe { slice::from_raw_parts(buffer.value.cast::<u8>(), buffer.length) }.to_vec()
}

/// A list of buffers that the library has allocated. The library erases them when they are released.
pub(crate) struct OwnedBufferSet {
    functions: Arc<GssFunctions>,
    set: *mut BufferSet,
}

impl OwnedBufferSet {
    pub(crate) fn new(functions: &Arc<GssFunctions>) -> OwnedBufferSet {
        OwnedBufferSet { functions: Arc::clone(functions), set: null_mut() }
    }

    /// Where the library stores the address of the list.
    pub(crate) fn slot(&mut self) -> *mut *mut BufferSet {
        &mut self.set
    }

    /// A copy of the first buffer.
    pub(crate) fn first(&self) -> Option<Vec<u8>> {
        if self.set.is_null() {
            return None;
        }
        // SAFETY: the library has filled the set, whose `elements` has `count` buffers.
        unsafe {
            let set = &*self.set;
            (set.count > 0 && !set.elements.is_null()).then(|| copy(&*set.elements))
        }
    }
}

impl Drop for OwnedBufferSet {
    fn drop(&mut self) {
        // SAFETY: the set is null or came from the library, and is released only here.
        unsafe { (self.functions.release_buffer_set)(&mut 0, &mut self.set) };
    }
}
