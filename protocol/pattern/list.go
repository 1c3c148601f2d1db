package pattern

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// List limits. They apply to each link in a tree of federations, in both directions.
const (
	ListMax      = 16
	ListBytesMax = 16 << 10 // total size of all names and statements, as JSON strings
	ChildrenMax  = 1_000_000

	// ReportInterval is the minimum interval between the lists that a region reports to its parent.
	ReportInterval = time.Minute
)

// ID identifies a pattern, a named statement that an agent shares, across a tree of federations. Two patterns are the
// same if they have the same name and statement.
func ID(name, statement string) string {
	sum := sha256.Sum256(quoteNameAndStatement(name, statement))
	return hex.EncodeToString(sum[:])
}

// quoteNameAndStatement concatenates both as JSON strings. The quotes keep the boundary between them unambiguous.
func quoteNameAndStatement(name, statement string) []byte {
	return pci.AppendString(pci.AppendString(nil, name), statement)
}

// Fit returns the first items that fit in a list of patterns, the named statements that parent and child federations
// exchange. It skips invalid and duplicate items, and those that exceed the remaining bytes.
func Fit(items []outcome.ListedPattern) (list []outcome.ListedPattern) {
	bytesLeft := ListBytesMax
	for _, item := range items {
		if len(list) == ListMax {
			break
		}

		validName := item.Name != "" && len(item.Name) <= NameBytesMax
		validStatement := item.Statement != "" && len(item.Statement) <= StatementBytesMax
		valid := validName && validStatement && item.Children >= 0 && item.Children <= ChildrenMax
		isDuplicate := slices.ContainsFunc(list, func(other outcome.ListedPattern) bool {
			return item.Name == other.Name && item.Statement == other.Statement
		})
		if size := len(quoteNameAndStatement(item.Name, item.Statement)); valid && !isDuplicate && size <= bytesLeft {
			list = append(list, item)
			bytesLeft -= size
		}
	}

	return list
}

// ReadList reads the named field of o: a list of patterns, the named statements that parent and child federations
// exchange. Errors are recorded in o.
func ReadList(o *pci.Object, field string) (list []outcome.ListedPattern) {
	for _, v := range o.Array(field, ListMax) {
		e := o.Element(field, v)
		list = append(list, outcome.ListedPattern{
			Name:      e.Text("name", NameBytesMax),
			Statement: e.Text("statement", StatementBytesMax),
			Children:  e.OptionalInt("children", 0),
		})
		_ = e.Done() // any error is also recorded in o
	}

	// A list is valid if and only if Fit keeps all of it.
	if len(Fit(list)) != len(list) {
		o.Failf("data.%s must contain distinct patterns, each with a name, a statement and at most %d children, "+
			"and at most %d bytes of text", field, ChildrenMax, ListBytesMax)
	}
	return list
}

// ListData returns a list of the patterns that a child federation reports to its parent as a field of payload.data, for
// signing.
func ListData(list []outcome.ListedPattern) []any {
	data := []any{}
	for _, x := range list {
		data = append(data, map[string]any{"name": x.Name, "statement": x.Statement, "children": x.Children})
	}
	return data
}
