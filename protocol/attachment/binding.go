package attachment

import (
	"crypto/sha256"
	"strings"

	"github.com/bizra/bizra/pci"
)

// BoundFields returns the fields of a call's payload.data that an approval is bound to, so that it cannot be used for a
// different call. The result is a canonical JSON object. The values are returned as signed, so the input and the
// directories are usually salted digests. Missing fields are null.
func BoundFields(data pci.Value) string {
	var fields []string
	for _, name := range []string{"directories", "input", "resource", "tool"} {
		fields = append(fields, `"`+name+`":`+data.At(name).Canonical())
	}
	return "{" + strings.Join(fields, ",") + "}"
}

// Binding returns the SHA-256 hash of [BoundFields], which is what an approver signs. It reveals no more than the
// envelope does, and can still be verified after the attachments are erased.
func Binding(data pci.Value) [sha256.Size]byte {
	return sha256.Sum256([]byte(BoundFields(data)))
}
