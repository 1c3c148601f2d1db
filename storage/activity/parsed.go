package activity

import (
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// parsedEntry is an entry whose payload.data was split into its fields. [pci.Value.Get] would scan the text again for
// each field.
type parsedEntry struct {
	*fsm.Entry
	data []pci.Field
	meta wire.CallMeta
}

func parseEntry(entry *fsm.Entry) *parsedEntry {
	const usualFields = 12

	parsed := &parsedEntry{Entry: entry}
	if entry.Envelope != nil {
		parsed.data = entry.Envelope.Payload.Data.AppendFields(make([]pci.Field, 0, usualFields))
		parsed.meta = wire.CallMetaOf(parsed.at("meta"))
	}
	return parsed
}

// at returns a field of payload.data, or null.
func (e *parsedEntry) at(name string) pci.Value {
	for i := range e.data {
		if e.data[i].Name == name {
			return e.data[i].Value
		}
	}
	return pci.Value{}
}

// has reports whether payload.data has a field, even if it is null.
func (e *parsedEntry) has(name string) bool {
	return slices.ContainsFunc(e.data, func(field pci.Field) bool { return field.Name == name })
}
