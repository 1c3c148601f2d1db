package callindex

import (
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// parsedEntry is an entry whose payload.data was split into its fields. [pci.Value.Get] would scan the text again for
// each field.
type parsedEntry struct {
	*entry.Entry
	data []pci.Field
	meta wire.CallMeta
	keys wire.Entry // see [Keys]
}

func parseEntry(entry *entry.Entry) *parsedEntry {
	const usualFields = 12

	parsed := &parsedEntry{Entry: entry}
	if entry.Envelope != nil {
		parsed.data = entry.Envelope.Payload.Data.AppendFields(make([]pci.Field, 0, usualFields))
		parsed.meta = calls.MetaOf(entry)
	}

	parsed.keys = keysOf(parsed)
	return parsed
}

// parentResult returns the result of the running call that the entry ends, or "" if it reports none.
func (e *parsedEntry) parentResult() string {
	if e.Outcome.Ends == 0 || e.Outcome.Code != pci.Success {
		return ""
	}
	return e.ParentResult()
}

// field returns a field of payload.data, or null.
func (e *parsedEntry) field(name string) pci.Value {
	for i := range e.data {
		if e.data[i].Name == name {
			return e.data[i].Value
		}
	}
	return pci.Value{}
}
