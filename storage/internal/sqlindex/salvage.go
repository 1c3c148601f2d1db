package sqlindex

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"maps"
	"os"
)

// SQLite cannot reach the rows below a damaged interior page, or any row if the schema is damaged. So a salvage reads
// each leaf page by itself.

const suffixAside = "-salvage"

// SetAside renames the files of a damaged index, so that a new one can take its place. [Salvage] reads and deletes
// them. The caller must keep other processes from opening the index until then.
func SetAside(path string) error {
	aside := path + suffixAside
	if _, err := os.Lstat(aside); err == nil {
		Remove(path) // it has only what an unfinished salvage has copied
		return nil
	}

	// The checksums go first, so that the index is still damaged after a crash. The database goes last, so that a crash
	// leaves no orphaned log with old pages.
	_ = os.Remove(path + suffixShared)
	for _, suffix := range []string{suffixSums, suffixLog + suffixSums, suffixLog} {
		_ = os.Rename(path+suffix, aside+suffix) // there may be none
	}
	return os.Rename(path, aside)
}

// Salvage calls visit with the rows of all tables in the file that [SetAside] has renamed, and deletes the file if
// finish then succeeds. It calls neither function if there is none.
//
// A row is the bytes of its columns, and is valid during the call. It may be damaged or no row at all, so visit must
// verify it. An outdated copy of a row may follow the current one.
func Salvage(path string, visit func(columns [][]byte) error, finish func() error) error {
	aside := path + suffixAside
	if _, err := os.Lstat(aside); errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	if err := salvageFile(aside, visit); err != nil {
		return err
	}
	if err := finish(); err != nil {
		return err
	}
	Remove(aside)
	return nil
}

// damagedFile reads the pages of a database without SQLite.
type damagedFile struct {
	database, log *os.File // log may be nil
	sums          sumsFile
	pages         int64
	inLog         map[int64]int64 // offset of a page's latest committed copy, by its number
}

func salvageFile(path string, visit func(columns [][]byte) error) error {
	database, err := os.Open(path) //nolint:gosec // the caller names the file
	if err != nil {
		return err
	}
	defer database.Close()

	info, err := database.Stat()
	if err != nil {
		return err
	}
	sums, err := openSums(path, false)
	if err != nil {
		return err
	}
	defer sums.close()

	file := &damagedFile{database: database, sums: sums, pages: (info.Size() + pageBytes - 1) / pageBytes}
	if file.log, err = os.Open(path + suffixLog); err == nil { //nolint:gosec // the same
		defer file.log.Close()
		file.indexLog()
	}
	return file.visitRows(visit)
}

// indexLog finds the pages in the write-ahead log. Frames from before its last restart have other salts.
func (f *damagedFile) indexLog() {
	f.inLog = map[int64]int64{}
	uncommitted := map[int64]int64{}

	header := make([]byte, logHeaderBytes)
	_, _ = f.log.ReadAt(header, 0) // no frame matches an unreadable header
	frame := make([]byte, frameHeaderBytes)
	for offset := int64(logHeaderBytes); ; offset += frameBytes {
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

// readPage returns a page, and whether it is known to be intact. What cannot be read is zeros.
func (f *damagedFile) readPage(number int64) (page []byte, isIntact bool) {
	page = make([]byte, pageBytes)
	if offset, isInLog := f.inLog[number]; isInLog {
		_, _ = f.log.ReadAt(page, offset)
		return page, false
	}

	offset := (number - 1) * pageBytes
	_, _ = f.database.ReadAt(page, offset)
	return page, f.sums.verify(offset, page) == nil
}

// The header of a table's leaf page has its type, and the number of its cells at cellCountOffset.
const (
	typeTableLeaf   = 13
	cellCountOffset = 3
	leafHeaderBytes = 8
)

func (f *damagedFile) visitRows(visit func(columns [][]byte) error) error {
	var damaged []int64
	for number := int64(2); number <= f.pages; number++ { // the first page has only the schema
		page, isIntact := f.readPage(number)
		if !isIntact {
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
	if pointer >= pageBytes {
		return 0
	}

	offset := int(binary.BigEndian.Uint16(page[pointer:]))
	if offset <= pointer || offset >= pageBytes {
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

func (f *damagedFile) visitCells(page []byte, count int, visit func(columns [][]byte) error) error {
	for i := range count {
		offset := cellAt(page, i)
		if offset == 0 {
			continue
		}
		if err := visit(splitRecord(f.readPayload(page[offset:]))); err != nil {
			return err
		}
	}
	return nil
}

// readPayload returns the record of a cell, with the part in its overflow pages. It returns nil if that is impossible.
func (f *damagedFile) readPayload(cell []byte) []byte {
	const (
		localMax      = pageBytes - 35
		localMin      = (pageBytes-12)*32/255 - 23
		overflowBytes = pageBytes - 4 // after the number of the next page
	)

	size, cell := cutVarint(cell)
	_, cell = cutVarint(cell) // the rowid
	if size < 0 || size > f.pages*pageBytes {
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
