package sqlitefile

import (
	"encoding/binary"
	"slices"
)

// The header of a table's leaf page has its type, the number of its cells, and the offset of the first one. Pointers
// to the cells follow it.
const (
	typeTableLeaf      = 13
	cellCountOffset    = 3
	contentStartOffset = 5
	leafHeaderBytes    = 8
	fragmentBytesMax   = 3 // unused bytes that may precede the first cell
)

// listCells returns the offsets of the cells that a page's header lists.
func listCells(page []byte) (offsets []int) {
	if page[0] != typeTableLeaf {
		return nil
	}

	count := int(binary.BigEndian.Uint16(page[cellCountOffset:]))
	for pointer := leafHeaderBytes; pointer < min(leafHeaderBytes+2*count, len(page)); pointer += 2 {
		if offset := int(binary.BigEndian.Uint16(page[pointer:])); offset > pointer && offset < len(page) {
			offsets = append(offsets, offset)
		}
	}
	return offsets
}

// visitListedCells visits the cells that a page's header lists, except those before start.
func (f *reader) visitListedCells(page []byte, start int, visit func(Row) error) error {
	for _, offset := range listCells(page) {
		if offset < start {
			continue
		}
		if row, _ := f.readCell(page[offset:]); row.Columns != nil {
			if err := visit(row); err != nil {
				return err
			}
		}
	}
	return nil
}

// visitSuspectPage visits the cells of a page whose type, cell count or pointers may be damaged. It visits the listed
// cells, and then searches the content area for others.
func (f *reader) visitSuspectPage(page []byte, visit func(Row) error) error {
	start := f.findContentStart(page)
	if err := f.visitListedCells(page, start, visit); err != nil {
		return err
	}

	for offset := start; offset < len(page); {
		row, length := f.readCell(page[offset:])
		if length == 0 {
			offset++
			continue
		}

		row.IsUnlisted = true
		if err := visit(row); err != nil {
			return err
		}
		offset += length
	}
	return nil
}

// findContentStart returns the offset of a page's first cell. The space before it may have old copies of rows that
// SQLite has moved to other pages, and perhaps deleted since.
func (f *reader) findContentStart(page []byte) int {
	stated := int(binary.BigEndian.Uint16(page[contentStartOffset:]))
	for offset := stated; offset < min(stated+fragmentBytesMax+1, len(page)); offset++ {
		if _, length := f.readCell(page[offset:]); length > 0 {
			return offset
		}
	}

	if listed := listCells(page); len(listed) > 0 {
		return slices.Min(listed)
	}
	if stated == len(page) {
		return stated // the page is empty
	}
	return leafHeaderBytes
}

// readCell returns the row at the beginning of cell. The length is 0 unless the cell's size agrees with its record.
func (f *reader) readCell(cell []byte) (row Row, length int) {
	size, rest := cutVarint(cell)
	row.ID, rest = cutVarint(rest)
	payload, localBytes := f.readPayload(size, rest)

	columns, unused := splitRecord(payload)
	row.Columns = columns
	if columns == nil || unused > 0 {
		return row, 0
	}
	return row, len(cell) - len(rest) + localBytes
}

// readPayload returns the record of a cell, with the part in its overflow pages, and the bytes that it takes in the
// cell. It returns nil if that is impossible.
func (f *reader) readPayload(size int64, cell []byte) (payload []byte, localBytes int) {
	localMax := f.PageBytes - 35
	localMin := (f.PageBytes-12)*32/255 - 23
	overflowBytes := f.PageBytes - 4 // after the number of the next page

	if size < 0 || size > f.pages*f.PageBytes {
		return nil, 0
	}
	if size <= localMax {
		payload = cell[:min(size, int64(len(cell)))]
		return payload, len(payload)
	}

	local := localMin + (size-localMin)%overflowBytes
	if local > localMax {
		local = localMin
	}
	if local+4 > int64(len(cell)) {
		return nil, 0
	}

	payload = slices.Clip(cell[:local])
	for next := cell[local:]; int64(len(payload)) < size; payload = append(payload, next[4:]...) {
		number := int64(binary.BigEndian.Uint32(next))
		if number < 2 || number > f.pages {
			return nil, 0
		}
		next, _ = f.readPage(number)
	}
	return payload[:size], int(local) + 4
}

// splitRecord returns the columns of a record, or nil if it is malformed, and the number of bytes after them.
func splitRecord(record []byte) (columns [][]byte, unused int) {
	headerSize, rest := cutVarint(record)
	typesStart := int64(len(record) - len(rest))
	if headerSize < typesStart || headerSize > int64(len(record)) {
		return nil, 0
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
			return nil, 0
		}

		columns = append(columns, body[:size])
		body = body[size:]
	}
	return columns, len(body)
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
