package fsm

import (
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

// readReason reads data.reason, which is a text or the digest of one ([attachment.Digest]). It returns the text, or the
// digest in text form. The text is empty if the field is missing.
func readReason(o *pci.Object) string {
	const name = "reason"
	if v, _ := o.Any(name); v.Kind() == pci.ObjectKind {
		d, ok := attachment.ParseDigest(v)
		if !ok {
			o.Failf("data.%s must be a text, or the digest of one with the fields sha256, length and entropy", name)
		}
		return d.String()
	}
	return o.OptionalText(name, session.ReasonBytesMax)
}

// isText reports whether a value is a text of at most bytesMax bytes, or the digest of one.
func isText(v pci.Value, bytesMax int) bool {
	if _, isDigest := attachment.ParseDigest(v); isDigest {
		return true
	}
	return v.Kind() == pci.StringKind && len(v.String()) <= bytesMax
}
