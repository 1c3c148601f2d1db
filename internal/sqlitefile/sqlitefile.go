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
	// IsDamaged reports whether the page at an offset is damaged. If it is nil, the header of every page is trusted.
	IsDamaged func(offset int64, page []byte) bool
}

// Row is a row of any table.
type Row struct {
	ID      int64
	Columns [][]byte // nil if the record is malformed
}

// reader has the open files of a [File].
type reader struct {
	File
	database, log *os.File // log may be nil
	pages         int64
	inLog         map[int64]int64 // offset of a page's latest committed copy, by its number
}

// VisitRows calls visit with the rows of all tables. A row may be damaged or no row at all, so visit must verify it.
// With [File.IsDamaged], an outdated copy of a row may follow the current one.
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
		return page, f.IsDamaged != nil
	}

	offset := (number - 1) * f.PageBytes
	_, _ = f.database.ReadAt(page, offset)
	return page, f.IsDamaged != nil && f.IsDamaged(offset, page)
}

// The header of a table's leaf page has its type, and the number of its cells at cellCountOffset.
const (
	typeTableLeaf   = 13
	cellCountOffset = 3
	leafHeaderBytes = 8
)

func (f *reader) visitPages(visit func(Row) error) error {
	var damaged []int64
	for number := int64(2); number <= f.pages; number++ { // the first page has only the schema
		page, isSuspect := f.readPage(number)
		if isSuspect {
			damaged = append(damaged, number)
		}
		if page[0] != typeTableLeaf {
			continue
		}
		if err := f.visitCells(page, int(binary.BigEndian.Uint16(page[cellCountOffset:])), visit); err != nil {
			return err
		}
	}

	// The damage may be in a page's header. Without that, leftovers look like cells, so these come last.
	for _, number := range damaged {
		page, _ := f.readPage(number)
		if err := f.visitCells(page, countCellPointers(page), visit); err != nil {
			return err
		}
	}
	return nil
}

// cellAt returns the offset of a page's cell, or 0 if its pointer cannot be one.
func cellAt(page []byte, index int) int {
	pointer := leafHeaderBytes + 2*index
	if pointer >= len(page) {
		return 0
	}

	offset := int(binary.BigEndian.Uint16(page[pointer:]))
	if offset <= pointer || offset >= len(page) {
		return 0
	}
	return offset
}

func countCellPointers(page []byte) (count int) {
	for cellAt(page, count) != 0 {
		count++
	}
	return count
}

func (f *reader) visitCells(page []byte, count int, visit func(Row) error) error {
	for i := range count {
		offset := cellAt(page, i)
		if offset == 0 {
			continue
		}

		size, cell := cutVarint(page[offset:])
		id, cell := cutVarint(cell)
		if err := visit(Row{ID: id, Columns: splitRecord(f.readPayload(size, cell))}); err != nil {
			return err
		}
	}
	return nil
}

// readPayload returns the record of a cell, with the part in its overflow pages. It returns nil if that is impossible.
func (f *reader) readPayload(size int64, cell []byte) []byte {
	localMax := f.PageBytes - 35
	localMin := (f.PageBytes-12)*32/255 - 23
	overflowBytes := f.PageBytes - 4 // after the number of the next page

	if size < 0 || size > f.pages*f.PageBytes {
		return nil
	}
	if size <= localMax {
		return cell[:min(size, int64(len(cell)))]
	}

	local := localMin + (size-localMin)%overflowBytes
	if local > localMax {
		local = localMin
	}
	if local+4 > int64(len(cell)) {
		return nil
	}

	payload := bytes.Clone(cell[:local])
	for next := cell[local:]; int64(len(payload)) < size; payload = append(payload, next[4:]...) {
		number := int64(binary.BigEndian.Uint32(next))
		if number < 2 || number > f.pages {
			return nil
		}
		next, _ = f.readPage(number)
	}
	return payload[:size]
}

// splitRecord returns the columns of a record, or nil if it is malformed.
func splitRecord(record []byte) (columns [][]byte) {
	headerSize, rest := cutVarint(record)
	typesStart := int64(len(record) - len(rest))
	if headerSize < typesStart || headerSize > int64(len(record)) {
		return nil
	}

	types, body := record[typesStart:headerSize], record[headerSize:]
	for len(types) > 0 {
		var serialType int64
		serialType, types = cutVarint(types)

		// The types below 12 are NULL and numbers. The others are blobs and texts.
		size := (serialType - 12) / 2
		if serialType >= 0 && serialType < 12 {
			size = [12]int64{0, 1, 2, 3, 4, 6, 8, 8}[serialType]
		}
		if size < 0 || size > int64(len(body)) {
			return nil
		}

		columns = append(columns, body[:size])
		body = body[size:]
	}
	return columns
}

// cutVarint reads one of SQLite's big-endian variable-length integers.
func cutVarint(data []byte) (value int64, rest []byte) {
	for i, next := range data {
		if i == 8 {
			return value<<8 | int64(next), data[i+1:]
		}

		value = value<<7 | int64(next&0x7f)
		if next < 0x80 {
			return value, data[i+1:]
		}
	}
	return -1, nil
}
