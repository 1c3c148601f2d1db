package fsm

import (
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

// isText reports whether a value is a text of at most bytesMax bytes, or the digest of one.
func isText(v pci.Value, bytesMax int) bool {
	if _, isDigest := attachment.ParseDigest(v); isDigest {
		return true
	}
	return v.Kind() == pci.StringKind && len(v.String()) <= bytesMax
}
