package sqlindex

import (
	"errors"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
	"modernc.org/libc"
	sqlite3 "modernc.org/sqlite/lib"
)

// SQLite trusts whatever it can parse. This file wraps its default VFS, so that every page is checked when it is read.
// The driver's own interface for a VFS does not support a write-ahead log that several connections share, so the
// wrapper uses SQLite's C interface. A uintptr is a C pointer there.

const vfsName = "sqlindex"

// registerVFS makes [vfsName] available to the process.
var registerVFS = sync.OnceValue(func() error { //nolint:gochecknoglobals // SQLite's list of VFSs is global too
	tls := libc.NewTLS()
	defer tls.Close()

	name, err := libc.CString(vfsName)
	address := libc.Xmalloc(tls, libc.Tsize_t(unsafe.Sizeof(sqlite3.Tsqlite3_vfs{})))
	if err != nil || address == 0 {
		return errors.New("register the VFS: out of memory")
	}

	vfs := at[sqlite3.Tsqlite3_vfs](address)
	*vfs = *defaultVFS(tls)
	vfs.FzName = name
	vfs.FszOsFile += int32(unsafe.Sizeof(checkedFile{}))
	vfs.FxOpen = cFunction(openFile)
	vfs.FxDelete = cFunction(deleteFile)
	if sqlite3.Xsqlite3_vfs_register(tls, address, 0) != sqlite3.SQLITE_OK {
		return errors.New("register the VFS: SQLite failed to start")
	}
	return nil
})

func defaultVFS(tls *libc.TLS) *sqlite3.Tsqlite3_vfs {
	return at[sqlite3.Tsqlite3_vfs](sqlite3.Xsqlite3_vfs_find(tls, 0))
}

// checkedFile follows the default VFS's state of an open file, in the same allocation.
type checkedFile struct {
	methods sqlite3.Tsqlite3_io_methods // comes first, so the file's pointer to its methods leads here
	base    sqlite3.Tsqlite3_io_methods
	sums    sumsFile
}

func checkedFileOf(file uintptr) *checkedFile {
	return at[checkedFile](at[sqlite3.Tsqlite3_file](file).FpMethods)
}

func openFile(tls *libc.TLS, vfs, name, file uintptr, flags int32, outFlags uintptr) int32 {
	base := defaultVFS(tls)
	code := goFunction(base.FxOpen, openFile)(tls, vfs, name, file, flags, outFlags)
	if code != sqlite3.SQLITE_OK || flags&(sqlite3.SQLITE_OPEN_MAIN_DB|sqlite3.SQLITE_OPEN_WAL) == 0 {
		return code
	}

	sums, err := openSums(libc.GoString(name), flags&sqlite3.SQLITE_OPEN_WAL != 0)
	if err != nil {
		return resultCode(err) // SQLite closes the file
	}

	header := at[sqlite3.Tsqlite3_file](file)
	methods := *at[sqlite3.Tsqlite3_io_methods](header.FpMethods)
	header.FpMethods = file + uintptr(base.FszOsFile) //nolint:gosec // a size

	checked := checkedFileOf(file)
	*checked = checkedFile{methods: methods, base: methods, sums: sums}
	checked.methods.FiVersion = min(methods.FiVersion, 2) // version 3 may map pages into memory instead of reading them
	checked.methods.FxRead = cFunction(readFile)
	checked.methods.FxWrite = cFunction(writeFile)
	checked.methods.FxTruncate = cFunction(truncateFile)
	checked.methods.FxSync = cFunction(syncFile)
	checked.methods.FxClose = cFunction(closeFile)
	checked.methods.FxDeviceCharacteristics = cFunction(describeDevice)
	return sqlite3.SQLITE_OK
}

// deleteFile deletes the checksums of a write-ahead log before the log; see [adoptCheckpoint].
func deleteFile(tls *libc.TLS, vfs, name uintptr, syncDir int32) int32 {
	_ = unix.Unlink(libc.GoString(name) + suffixSums) // there may be none
	return goFunction(defaultVFS(tls).FxDelete, deleteFile)(tls, vfs, name, syncDir)
}

func readFile(tls *libc.TLS, file, buffer uintptr, size int32, offset int64) int32 {
	checked := checkedFileOf(file)
	code := goFunction(checked.base.FxRead, readFile)(tls, file, buffer, size, offset)
	if code != sqlite3.SQLITE_OK && code != sqlite3.SQLITE_IOERR_SHORT_READ {
		return code
	}

	data := libc.GoBytes(buffer, int(size))
	switch {
	case size <= headerBytes:
		// The database's header is checked with its first page, and the log's headers have checksums of their own.
		return code
	case size == frameBytes && checked.sums.isLog:
		// SQLite recovers the log, and checks each frame itself. A power failure may have lost the frame's checksum.
		return resultCode(checked.sums.record(offset, data[frameHeaderBytes:]))
	case code == sqlite3.SQLITE_IOERR_SHORT_READ && !checked.sums.has(offset):
		// SQLite also reads a page that it is about to append.
		return code
	default:
		return resultCode(checked.sums.verify(offset, data))
	}
}

func writeFile(tls *libc.TLS, file, buffer uintptr, size int32, offset int64) int32 {
	checked := checkedFileOf(file)
	code := goFunction(checked.base.FxWrite, writeFile)(tls, file, buffer, size, offset)
	if code != sqlite3.SQLITE_OK || size != pageBytes {
		return code
	}
	return resultCode(checked.sums.record(offset, libc.GoBytes(buffer, pageBytes)))
}

func truncateFile(tls *libc.TLS, file uintptr, size int64) int32 {
	checked := checkedFileOf(file)
	code := goFunction(checked.base.FxTruncate, truncateFile)(tls, file, size)
	if code != sqlite3.SQLITE_OK {
		return code
	}
	return resultCode(checked.sums.truncate(size))
}

// syncFile syncs the checksums with the database. Until then, a crash makes SQLite copy the pages from the log again.
func syncFile(tls *libc.TLS, file uintptr, flags int32) int32 {
	checked := checkedFileOf(file)
	code := goFunction(checked.base.FxSync, syncFile)(tls, file, flags)
	if code != sqlite3.SQLITE_OK || checked.sums.isLog {
		return code
	}
	return resultCode(checked.sums.sync())
}

func closeFile(tls *libc.TLS, file uintptr) int32 {
	checked := checkedFileOf(file)
	checked.sums.close()
	return goFunction(checked.base.FxClose, closeFile)(tls, file)
}

// describeDevice makes SQLite read only whole pages.
func describeDevice(tls *libc.TLS, file uintptr) int32 {
	describe := goFunction(checkedFileOf(file).base.FxDeviceCharacteristics, describeDevice)
	return describe(tls, file) &^ sqlite3.SQLITE_IOCAP_SUBPAGE_READ
}

func resultCode(err error) int32 {
	switch {
	case err == nil:
		return sqlite3.SQLITE_OK
	case errors.Is(err, errChecksum):
		return sqlite3.SQLITE_CORRUPT
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		return sqlite3.SQLITE_FULL
	default:
		return sqlite3.SQLITE_IOERR
	}
}

// at converts a C pointer.
func at[T any](address uintptr) *T {
	return *(**T)(unsafe.Pointer(&address)) //nolint:gosec // the memory belongs to SQLite, so Go does not move it
}

// cFunction returns the C pointer to a top-level function. The driver's SQLite represents it as Go does.
func cFunction[F any](function F) uintptr {
	return *(*uintptr)(unsafe.Pointer(&function)) //nolint:gosec // a top-level function never moves
}

// goFunction converts a C pointer to a function that has the type of the second argument.
func goFunction[F any](address uintptr, _ F) F {
	return *(*F)(unsafe.Pointer(&address)) //nolint:gosec // the inverse of cFunction
}
