package entry

import (
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

const removalsField = "removes"

// The values of the field grants of a removal.
const (
	keepGrants   = "keep"
	revokeGrants = "revoke"
)

// Removal says what happens to the grants of an operator that a federation document removes.
type Removal struct {
	_        struct{} `cbor:",toarray"`
	Operator federation.Key
	// Successor is the operator to whom the grants pass. If it is zero, all of them are revoked.
	Successor federation.Key
	// AsOf is the size of the ledger whose grants the signers have reviewed. What the operator gave in a later entry is
	// revoked, although there is a successor.
	AsOf int64
}

// Keeps reports whether the grants pass to a successor.
func (r *Removal) Keeps() bool { return r.Successor != federation.Key{} }

// KeepsEntry reports whether a right that the operator gave in the entry at an index passes to the successor.
func (r *Removal) KeepsEntry(index int64) bool { return r.Keeps() && index < r.AsOf }

// SetRemovals adds removals to payload.data of a [DocumentAction], if there are any.
func SetRemovals(data map[string]any, removals []Removal) {
	var list []any
	for _, removal := range removals {
		item := map[string]any{"operator": removal.Operator.String(), "grants": revokeGrants}
		if removal.Keeps() {
			item["grants"] = keepGrants
			item["successor"] = removal.Successor.String()
			item["as_of"] = removal.AsOf
		}
		list = append(list, item)
	}

	if len(list) > 0 {
		data[removalsField] = list
	}
}

func readRemovals(data *pci.Object) (removals []Removal) {
	if !data.Has(removalsField) {
		return nil
	}

	for _, value := range data.Array(removalsField, federation.OperatorsMax) {
		item := data.Element(removalsField, value)
		removals = append(removals, readRemoval(item))
		_ = item.Done() // the outermost object returns the fault
	}
	return removals
}

func readRemoval(item *pci.Object) (removal Removal) {
	if !pci.DecodeHex(removal.Operator[:], item.Text("operator", 64)) {
		item.Failf("data.removes: operator must be a public key in 64 lower-case hexadecimal digits")
	}

	switch item.Text("grants", 16) {
	case revokeGrants:
	case keepGrants:
		if !pci.DecodeHex(removal.Successor[:], item.Text("successor", 64)) || !removal.Keeps() {
			item.Failf("data.removes: successor must be a public key in 64 lower-case hexadecimal digits")
		}
		removal.AsOf = item.Int("as_of")
		if removal.AsOf < 1 {
			item.Failf("data.removes: as_of must be a size of the ledger, at least 1")
		}
	default:
		item.Failf("data.removes: grants must be keep or revoke")
	}
	return removal
}
