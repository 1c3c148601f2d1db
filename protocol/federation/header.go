package federation

import (
	"fmt"

	"github.com/zeebo/blake3"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
)

// A document's header is its canonical form with the constitution's hash in place of the constitution. The document's
// digest covers the header, so a verifier needs no more. Only bundles contain headers. Nodes, backups and logins store
// and exchange whole documents.

// otherTextDomain is for texts that are stored like documents, which are lock reports.
const otherTextDomain = "bizra-text-v1:"

// Header returns the header of a document. isWhole reports whether text is in canonical form and has a constitution.
// It does not validate the document.
func Header(text []byte) (header []byte, isWhole bool) {
	document, err := pci.Parse(text, pci.Limits{BytesMax: DocumentBytesMax, DepthMax: documentDepthMax})
	if err != nil || document.At("constitution").Kind() != pci.ObjectKind {
		return text, false
	}

	separator := byte('{')
	for _, field := range document.Fields() {
		header = append(pci.AppendString(append(header, separator), field.Name), ':')
		separator = ','
		if field.Name == "constitution" {
			header = fmt.Appendf(header, `"%x"`, constitution.DigestOf(field.Value.AppendCanonical(nil)))
		} else {
			header = field.Value.AppendCanonical(header)
		}
	}
	return append(header, '}'), document.Canonical() == string(text)
}

// DigestOf returns the digest of a whole federation document in canonical form, or of a lock report. A header gets
// another digest than its document, so that a peer cannot serve it to a node that asks for the document.
func DigestOf(text []byte) [32]byte {
	if header, isWhole := Header(text); isWhole {
		return DigestOfHeader(header)
	}
	return blake3.Sum256(append([]byte(otherTextDomain), text...))
}

// DigestOfHeader returns the digest of the federation document that has this header.
func DigestOfHeader(header []byte) [32]byte {
	return blake3.Sum256(append([]byte(documentDomain), header...))
}

// ParseHeader is like [Parse] but takes a header. The result has no constitution, and serves only to verify signatures.
// It ignores unknown fields, which the digest still covers.
func ParseHeader(data []byte) (*Document, error) {
	v, err := pci.Parse(data, pci.Limits{BytesMax: DocumentBytesMax, DepthMax: documentDepthMax})
	if err != nil {
		return nil, fmt.Errorf("federation document: %w", err)
	}

	d := &Document{}
	o := pci.ReadOpenObject(v)
	policyHash := o.Text("constitution", keyHexBytes)
	if !pci.DecodeHex(make([]byte, keyHexBytes/2), policyHash) {
		o.Failf("field constitution must be a hash")
	}
	o.Read(func(m *pci.Fields) { d.fields(m, &d.hashJSON) })
	if err := o.Done(); err != nil {
		return nil, fmt.Errorf("federation document: %w", err)
	}
	if err := d.checkExceptConstitution(); err != nil {
		return nil, err
	}

	header := v.AppendCanonical(nil)
	d.cache = &canonicalCache{owner: d, canonical: header, digest: DigestOfHeader(header)}
	return d, nil
}
