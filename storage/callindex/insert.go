package callindex

import (
	"fmt"
	"strings"
)

// rowsPerStatement is the number of rows in a full statement. Starting a statement takes about as long as adding a row.
const rowsPerStatement = 32

// insertRows adds the rows whose arguments are in one list. statement has %s in place of its values, and row has the
// placeholders of one row.
//
// It uses only full statements and those of one row, because each other length would have to be prepared.
func (w *Writer) insertRows(statement, row string, args []any) {
	for _, count := range []int{rowsPerStatement, 1} {
		size := count * strings.Count(row, "?")
		if len(args) < size {
			continue
		}

		query := fmt.Sprintf(statement, strings.Repeat(row+", ", count-1)+row)
		for ; len(args) >= size; args = args[size:] {
			w.exec(query, args[:size]...)
		}
	}
}
