//! Lets the Rust store use a Python `Directory`.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard};

use pyo3::call::PyCallArgs;
use pyo3::exceptions::{PyOSError, PyRuntimeError};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use ticketing_node::explain;
use ticketing_node::storage::directory::{Directory, OpenError};

use crate::guarded;
use crate::values::{Object, class, field};

pub struct PyDirectory {
    object: Py<PyAny>,
    label: String,
    /// An exception other than `OSError`, such as a simulated power cut. Rust sees only a failed
    /// call, and might clean up after it, so no later call reaches the directory.
    fatal: Mutex<Option<PyErr>>,
    /// The file that was read last, because Python can only read whole files.
    cached: Mutex<Option<(String, PyBackedBytes)>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic with the lock")
}

impl PyDirectory {
    pub fn new(object: &Object) -> PyResult<Arc<Self>> {
        let label = field!(object, label);
        let object = object.clone().unbind();
        Ok(Arc::new(PyDirectory {
            object,
            label,
            fatal: Mutex::default(),
            cached: Mutex::default(),
        }))
    }

    /// Run code that uses this directory. A fatal exception is raised even if that code has ignored
    /// it.
    pub fn run<T>(&self, call: impl FnOnce() -> T) -> PyResult<T> {
        let result = guarded(call);
        // Others may change the files before the next call.
        *lock(&self.cached) = None;
        lock(&self.fatal).as_ref().map_or(result, |error| {
            Err(Python::attach(|py| error.clone_ref(py)))
        })
    }

    fn call<T>(
        &self,
        method: &str,
        arguments: impl for<'py> PyCallArgs<'py>,
        convert: impl FnOnce(Object) -> PyResult<T>,
    ) -> io::Result<T> {
        let ended = || io::Error::other("the process has ended");
        if lock(&self.fatal).is_some() {
            return Err(ended());
        }
        Python::attach(|py| {
            let result = self.object.bind(py).call_method1(method, arguments);
            result.and_then(convert).map_err(|error| {
                let errno = error.value(py).getattr("errno");
                match errno.and_then(|number| number.extract()) {
                    Ok(number) if error.is_instance_of::<PyOSError>(py) => {
                        io::Error::from_raw_os_error(number)
                    }
                    _ => {
                        *lock(&self.fatal) = Some(error);
                        ended()
                    }
                }
            })
        })
    }

    fn change(&self, method: &str, arguments: impl for<'py> PyCallArgs<'py>) -> io::Result<()> {
        *lock(&self.cached) = None;
        self.call(method, arguments, |_| Ok(()))
    }
}

impl Directory for PyDirectory {
    fn label(&self) -> &str {
        &self.label
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.call("list", (), |names| names.extract())
    }

    fn size(&self, name: &str) -> io::Result<usize> {
        self.call("size", (name,), |size| size.extract())
    }

    fn read_at(&self, name: &str, offset: usize, buffer: &mut [u8]) -> io::Result<()> {
        let mut cached = lock(&self.cached);
        let (_, data) = match cached.take().filter(|(known, _)| known == name) {
            Some(file) => cached.insert(file),
            None => cached.insert((
                name.into(),
                self.call("read", (name,), |data| Ok(data.extract()?))?,
            )),
        };
        buffer.copy_from_slice(
            data.get(offset..offset + buffer.len())
                .ok_or(ErrorKind::UnexpectedEof)?,
        );
        Ok(())
    }

    fn create(&self, name: &str, size: usize) -> io::Result<()> {
        self.change("create", (name, size))
    }

    fn write_at(&self, name: &str, offset: usize, data: &[u8]) -> io::Result<()> {
        self.change("write_at", (name, offset, data))
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        self.change("sync", (name,))
    }

    fn rename(&self, name: &str, to: &str) -> io::Result<()> {
        self.change("rename", (name, to))
    }

    fn unlink(&self, name: &str) -> io::Result<()> {
        self.change("unlink", (name,))
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.change("sync_directory", ())
    }
}

/// Only an error of the directory itself becomes an `OSError`, which the simulator takes for a
/// failed disk.
pub fn io_error(error: io::Error) -> PyErr {
    match error.raw_os_error() {
        Some(number) => PyOSError::new_err((number, explain(&error))),
        None => PyRuntimeError::new_err(error.to_string()),
    }
}

pub fn open_result<T>(py: Python<'_>, result: Result<T, OpenError>) -> PyResult<T> {
    let unusable = class!(py, "storage.directory", UnusableDirectory);
    result.map_err(|error| match error {
        OpenError::Unusable(text) => PyErr::from_type(unusable.clone(), text),
        OpenError::Inaccessible(error) | OpenError::Io(error) => io_error(error),
    })
}
