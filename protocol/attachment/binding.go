package attachment

import (
	"crypto/sha256"
	"strings"

	"github.com/bizra/bizra/pci"
)

// BoundFields returns the fields of a call's payload.data that an approval binds, as a canonical JSON object. They are
// as signed, so the input and the directories are usually salted digests. A missing field is null.
func BoundFields(data pci.Value) string {
	var fields []string
	for _, name := range []string{"folders", "input", "resource", "tool"} {
		fields = append(fields, `"`+name+`":`+data.At(name).Canonical())
	}
	return "{" + strings.Join(fields, ",") + "}"
}

// Binding returns the SHA-256 of [BoundFields], which an approver signs. It reveals no more than the envelope does, and
// can be checked after the attachments are erased.
func Binding(data pci.Value) [sha256.Size]byte {
	return sha256.Sum256([]byte(BoundFields(data)))
}
