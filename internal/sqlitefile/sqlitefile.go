// Package sqlitefile reads the rows of a damaged SQLite database without SQLite.
//
// SQLite cannot reach the rows below a damaged interior page, or any row if the schema is damaged. This package reads
// each leaf page by itself, so it does not know the table of a row. It changes no file, and verifies no row. See
// https://sqlite.org/fileformat.html for the format.
package sqlitefile

import (
	"bytes"
	"encoding/binary"
	"maps"
	"os"
)

// The sizes of the headers in a write-ahead log.
const (
	logHeaderBytes   = 32
	frameHeaderBytes = 24
)

// File is a database, with its write-ahead log if it has one.
type File struct {
	Path      string
	PageBytes int64
	// IsDamaged reports whether the page at an offset is damaged. If it is nil, any page may be.
	IsDamaged func(offset int64, page []byte) bool
}

// Row is a row of any table.
type Row struct {
	ID      int64
	Columns [][]byte
	// IsUnlisted says that only a search of the page has found the row, so it may be an old copy in unused space.
	IsUnlisted bool
}

// reader has the open files of a [File].
type reader struct {
	File
	database, log *os.File // log may be nil
	pages         int64
	inLog         map[int64]int64 // offset of a page's latest committed copy, by its number
}

// VisitRows calls visit with the rows of all tables. A row may be damaged or no row at all, so visit must verify it.
// A row may be visited twice. Unless SQLite has overwritten deleted content, an old copy may be visited too.
func (f File) VisitRows(visit func(Row) error) error {
	database, err := os.Open(f.Path)
	if err != nil {
		return err
	}
	defer database.Close()

	info, err := database.Stat()
	if err != nil {
		return err
	}

	opened := &reader{File: f, database: database, pages: (info.Size() + f.PageBytes - 1) / f.PageBytes}
	if opened.log, err = os.Open(f.Path + "-wal"); err == nil {
		defer opened.log.Close()
		opened.indexLog()
	}
	return opened.visitPages(visit)
}

// indexLog finds the pages in the write-ahead log. Frames from before its last restart have other salts.
func (f *reader) indexLog() {
	f.inLog = map[int64]int64{}
	uncommitted := map[int64]int64{}

	header := make([]byte, logHeaderBytes)
	_, _ = f.log.ReadAt(header, 0) // no frame matches an unreadable header
	frame := make([]byte, frameHeaderBytes)
	for offset := int64(logHeaderBytes); ; offset += frameHeaderBytes + f.PageBytes {
		if _, err := f.log.ReadAt(frame, offset); err != nil {
			return
		}
		if !bytes.Equal(frame[8:16], header[16:24]) {
			continue
		}

		uncommitted[int64(binary.BigEndian.Uint32(frame))] = offset + frameHeaderBytes
		if pages := binary.BigEndian.Uint32(frame[4:]); pages != 0 { // only a commit has the database's size
			maps.Copy(f.inLog, uncommitted)
			clear(uncommitted)
			f.pages = min(int64(pages), f.pages+int64(len(f.inLog)))
		}
	}
}

// readPage returns a page, and whether it may be damaged. What cannot be read is zeros.
func (f *reader) readPage(number int64) (page []byte, isSuspect bool) {
	page = make([]byte, f.PageBytes)
	if offset, isInLog := f.inLog[number]; isInLog {
		_, _ = f.log.ReadAt(page, offset)
		return page, true
	}

	offset := (number - 1) * f.PageBytes
	_, _ = f.database.ReadAt(page, offset)
	return page, f.IsDamaged == nil || f.IsDamaged(offset, page)
}

func (f *reader) visitPages(visit func(Row) error) error {
	var suspects []int64
	for number := int64(2); number <= f.pages; number++ { // the first page has only the schema
		page, isSuspect := f.readPage(number)
		if isSuspect {
			suspects = append(suspects, number)
		} else if err := f.visitListedCells(page, 0, visit); err != nil {
			return err
		}
	}

	// These come last, because a lost write leaves an old page.
	for _, number := range suspects {
		page, _ := f.readPage(number)
		if err := f.visitSuspectPage(page, visit); err != nil {
			return err
		}
	}
	return nil
}
