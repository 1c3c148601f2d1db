package entry

import (
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

const removalsField = "removes"

// Values of a removal's "grants" field.
const (
	keepGrants   = "keep"
	revokeGrants = "revoke"
)

// Removal specifies what happens to an operator's grants when a federation document removes the operator.
type Removal struct {
	_        struct{} `cbor:",toarray"`
	Operator federation.Key
	// Successor is the operator who inherits the grants. If it is zero, all of them are revoked.
	Successor federation.Key
	// AsOf is the ledger size up to which the signers reviewed the grants. Anything that the operator granted in a
	// later entry is revoked, even if there is a successor.
	AsOf int64
}

// Keeps reports whether the grants pass to a successor.
func (r *Removal) Keeps() bool { return r.Successor != federation.Key{} }

// KeepsEntry reports whether a permission that a removed operator granted in the entry at index passes to its
// successor. Only those before AsOf can, because the signers of the removal reviewed no later ones.
func (r *Removal) KeepsEntry(index int64) bool { return r.Keeps() && index < r.AsOf }

// SetRemovals adds removals to payload.data of a [DocumentAction], if there are any. Each says whether the permissions
// that a removed operator granted are revoked, or pass to a successor.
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

// readRemovals reads the optional array data.removes, which says what happens to the permissions that each removed
// operator has granted. It records errors in data.
func readRemovals(data *pci.Object) (removals []Removal) {
	if !data.Has(removalsField) {
		return nil
	}

	for _, value := range data.Array(removalsField, federation.OperatorsMax) {
		item := data.Element(removalsField, value)
		removals = append(removals, readRemoval(item))
		_ = item.Done() // the outermost object returns the error
	}
	return removals
}

// readRemoval reads one element of data.removes, and records errors in item. The permissions that the removed operator
// granted are either revoked, or kept. To keep them, "successor" must name the operator who inherits them, and "as_of"
// the ledger size up to which the signers reviewed them.
func readRemoval(item *pci.Object) (removal Removal) {
	if !pci.DecodeHex(removal.Operator[:], item.Text("operator", 64)) {
		item.Failf("data.removes: operator must be a public key in 64 lowercase hexadecimal digits")
	}

	switch item.Text("grants", 16) {
	case revokeGrants:
	case keepGrants:
		if !pci.DecodeHex(removal.Successor[:], item.Text("successor", 64)) || !removal.Keeps() {
			item.Failf("data.removes: successor must be a public key in 64 lowercase hexadecimal digits")
		}
		removal.AsOf = item.Int("as_of")
		if removal.AsOf < 1 {
			item.Failf("data.removes: as_of must be a ledger size of at least 1")
		}
	default:
		item.Failf("data.removes: grants must be keep or revoke")
	}
	return removal
}
