package certificate

import (
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// Bundle limits.
const (
	BundleBytesMax = 512 << 10
	PathHashesMax  = 64       // per path; merkle.SizeMax entries need fewer
	RecordBytesMax = 64 << 10 // a session's record with 64 tips and 64 agents
	bundleFormat   = 2
	bundleDepthMax = pci.DepthMax + 3 // an envelope in an entry in the result of a bundle
	documentsMax   = 256
	// DocumentsBytesMax is the maximum total size of the federation documents in a bundle. Older documents are omitted,
	// so a verifier with a very old document must obtain a newer one.
	DocumentsBytesMax = 256 << 10
)

// ErrBundle indicates that the input is not a well-formed bundle.
var ErrBundle = errors.New("invalid bundle")

// Bundle is an offline proof of a ledger entry. It contains the entry and a certificate that covers it. It may also
// prove the session's state, and that no later entry changed that state. A bundle for a tool call may include the
// call's approval and result.
type Bundle struct {
	Certificate []byte
	Entry       Included
	State       *entry.SessionProof // or nil
	Approval    *Included           // the approval.grant that the entry used, or nil
	Result      *Included           // the step that ended the entry's call, or nil
	// Attachments holds the envelope's attachments that the bundle's creator chose to disclose, and the request text.
	Attachments []attachment.Attachment
	// Constitution is the one that the entry's proof names, in canonical form, or nil. With it, a verifier can repeat
	// the leader's analysis.
	Constitution []byte
	// Documents is the chain from an earlier federation document to the one that the certificate references. The first
	// element has no signatures. Documents may be empty; see [Bundle.EnsureDocument].
	Documents []entry.Adoption
	// Anchors links the certificate to the entry's federation; see [AnchorChain]. It is empty if the entry belongs to
	// the federation that signed the certificate.
	Anchors []Included
}

// Included is an entry with its inclusion proof.
type Included struct {
	Data  []byte // canonical JSON, as in the ledger
	Index int64
	Path  []merkle.Hash // RFC 6962 audit path in the tree of the certified size
}

// Marshal returns the bundle, the offline proof of a ledger entry, as a single line of canonical JSON. It writes the
// fields by hand, in sorted order. It returns an error if [ParseBundle] would reject the result.
func (b *Bundle) Marshal() ([]byte, error) {
	data := b.Chain().appendAnchors([]byte("{"))
	if b.Approval != nil {
		data = append(b.Approval.appendObject(append(data, `"approval":`...)), ',')
	}
	if len(b.Attachments) > 0 {
		data = append(attachment.AppendList(append(data, `"attachments":`...), b.Attachments), ',')
	}

	data = b.Chain().appendCertificateAndDocuments(data, b.Constitution)
	data = append(data, `,"entry":`...)
	data = append(data, b.Entry.Data...)
	data = strconv.AppendInt(append(data, `,"format":`...), bundleFormat, 10)
	data = b.Entry.appendInclusion(data)
	if b.Result != nil {
		data = b.Result.appendObject(append(data, `,"result":`...))
	}
	if p := b.State; p != nil {
		data = pci.AppendString(append(data, `,"state":{"chunk":`...), base64.StdEncoding.EncodeToString(p.Chunk[:]))
		data = appendMerklePath(data, p.Path)
		data = pci.AppendString(append(data, `,"record":`...), base64.StdEncoding.EncodeToString(p.Record))
		data = pci.AppendString(append(data, `,"rest":`...), hex.EncodeToString(p.Rest[:]))
		data = append(pci.AppendString(append(data, `,"root":`...), hex.EncodeToString(p.Root[:])), '}')
	}

	data = append(data, "}\n"...)
	if _, err := ParseBundle(data); err != nil {
		return nil, fmt.Errorf("encode bundle: %w", err)
	}
	return data, nil
}

// appendAnchors appends the JSON field "anchors" and a comma. Anchors are the entries in which parent federations
// recorded their children's certificates. It appends nothing if there are none.
func (c *AnchorChain) appendAnchors(data []byte) []byte {
	if len(c.Anchors) == 0 {
		return data
	}

	data = append(data, `"anchors":[`...)
	for _, in := range c.Anchors {
		data = append(in.appendObject(data), ',')
	}

	// The closing bracket replaces the last comma.
	return append(data[:len(data)-1], "],"...)
}

// AddConstitution adds the constitution of doc, if the call names it and it fits. A verifier repeats the leader's
// analysis under that constitution, but may have only another document.
func (b *Bundle) AddConstitution(call *entry.Entry, doc *federation.Document) {
	size := len(doc.CanonicalConstitution())
	for i := range b.Documents {
		size += len(b.Documents[i].Document)
	}
	if size <= DocumentsBytesMax && call.Envelope.Payload.PolicyHash == doc.PolicyHash() {
		b.Constitution = doc.CanonicalConstitution()
	}
}

// EnsureDocument adds doc to a bundle without documents, if the certificate references doc and it fits. With it, a
// verifier can use an earlier document that has the same keys.
func (b *Bundle) EnsureDocument(doc *federation.Document) {
	if len(b.Documents) > 0 {
		return
	}

	point, err := checkpoint.ParseUnverified(b.Certificate)
	if err != nil || point.DocumentDigest != doc.Digest() {
		return
	}

	header := entry.Adoption{Version: doc.Version, Document: doc.Canonical()}.Header()
	if len(header.Document) <= DocumentsBytesMax {
		b.Documents = []entry.Adoption{header}
	}
}

// appendCertificateAndDocuments appends the JSON fields "certificate" and "documents", the chain of federation
// documents that leads to the certificate's keys, without a trailing comma.
// A constitution, unless it is nil, sorts between them.
func (c *AnchorChain) appendCertificateAndDocuments(data, constitution []byte) []byte {
	data = pci.AppendString(append(data, `"certificate":`...), string(c.Certificate))
	if constitution != nil {
		data = append(append(data, `,"constitution":`...), constitution...)
	}
	data = append(data, `,"documents":[`...)
	for i := range c.Documents {
		if i > 0 {
			data = append(data, ',')
		}
		header := c.Documents[i].Header()
		data = header.AppendCanonical(data)
	}

	return append(data, ']')
}

// appendObject appends the entry and its inclusion proof as the JSON object {"entry":…,"inclusion":…}.
func (in Included) appendObject(data []byte) []byte {
	data = append(data, `{"entry":`...)
	data = append(data, in.Data...)
	return append(in.appendInclusion(data), '}')
}

// appendInclusion appends a comma and the JSON field "inclusion", which has the entry's index and audit path.
func (in Included) appendInclusion(data []byte) []byte {
	data = strconv.AppendInt(append(data, `,"inclusion":{"index":`...), in.Index, 10)
	return append(appendMerklePath(data, in.Path), '}')
}

// appendMerklePath appends a comma and the JSON field "path", an array of hashes in hexadecimal.
func appendMerklePath(data []byte, path []merkle.Hash) []byte {
	data = append(data, `,"path":[`...)
	for i, h := range path {
		if i > 0 {
			data = append(data, ',')
		}
		data = pci.AppendString(data, hex.EncodeToString(h[:]))
	}
	return append(data, ']')
}

// ParseBundle parses a bundle, the offline proof of a ledger entry, accepting any whitespace and field order. It does
// not verify the bundle; see [VerifyBundle]. Any error wraps [ErrBundle].
func ParseBundle(data []byte) (*Bundle, error) {
	// Callers stop reading after the limit, so len(data) is not the size of the file.
	if len(data) > BundleBytesMax {
		return nil, fmt.Errorf("%w: it exceeds the limit of %d bytes", ErrBundle, BundleBytesMax)
	}

	v, err := pci.Parse(data, pci.Limits{BytesMax: BundleBytesMax, DepthMax: bundleDepthMax})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBundle, err)
	}

	o := pci.ReadObject(v)
	f := o.Int("format")
	if !o.Has("certificate") {
		o.Failf("certificate is missing")
	} else if f != bundleFormat {
		o.Failf("unsupported bundle format %d (expected %d); try a newer version of bizra", f, bundleFormat)
	}

	chain := readAnchorChain(o)
	entry := readIncluded(o)
	b := chain.Bundle(entry)
	b.Approval = readOptionalIncluded(o, "approval")
	b.Result = readOptionalIncluded(o, "result")
	if body, ok := o.Any("constitution"); ok {
		if body.Kind() != pci.ObjectKind {
			o.Failf("field constitution must be an object")
		}
		b.Constitution = body.AppendCanonical(nil)
	}
	if o.Has("state") {
		b.State = readSessionProof(o.Object("state"), b.Entry.Index)
	}
	if o.Has("attachments") {
		b.Attachments = attachment.ReadList(o)
	}
	if err := o.Done(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBundle, err)
	}
	return b, nil
}

// readAnchorChain reads the root federation's "certificate", the federation "documents" that lead to its keys, and the
// "anchors": the entries that link it to a descendant's certificate. It records errors in object.
func readAnchorChain(object *pci.Object) *AnchorChain {
	chain := &AnchorChain{Certificate: []byte(object.Text("certificate", NoteBytesMax))}
	for _, e := range object.Array("documents", documentsMax) {
		a := entry.ReadAdoption(object.Element("documents", e))
		a.IsHeader = true
		if a.Decision != nil {
			a.Decision.Digest = federation.DigestOfHeader(a.Document)
		}
		chain.Documents = append(chain.Documents, a)

		// The regions sign the round's value, but not its JSON text.
		rejectMinusZero(object, e, "round")
	}

	if !object.Has("anchors") {
		return chain
	}

	for _, e := range object.Array("anchors", LevelsMax-1) {
		anchor := object.Element("anchors", e)
		chain.Anchors = append(chain.Anchors, readIncluded(anchor))
		_ = anchor.Done() // the outermost object returns the error
	}

	// An empty array would be a second encoding of a chain without anchors.
	if len(chain.Anchors) == 0 {
		object.Failf("field anchors must be omitted if empty")
	}
	return chain
}

// rejectMinusZero records an error in o if the named field of in is written as -0. It is for fields whose JSON text no
// hash or signature covers, where this second spelling of 0 would let someone alter a bundle unnoticed.
func rejectMinusZero(o *pci.Object, in pci.Value, name string) {
	if n, ok := in.Get(name); ok && string(n.AppendCanonical(nil)) == "-0" {
		o.Failf("field %s must be 0, not -0", name)
	}
}

// readOptionalIncluded reads the named field, which holds an entry with its inclusion proof. It returns nil if the
// field is missing, and records errors in root.
func readOptionalIncluded(root *pci.Object, name string) *Included {
	if !root.Has(name) {
		return nil
	}

	o := root.Object(name)
	in := readIncluded(o)
	_ = o.Done() // the outermost object returns the error
	return &in
}

// readIncluded reads the fields "entry" and "inclusion" of root, and records errors there. It converts the entry to
// canonical JSON, which is the form that the ledger hashes.
func readIncluded(root *pci.Object) Included {
	entry, _ := root.Any("entry")
	if entry.Kind() != pci.ObjectKind {
		root.Failf("field entry must be an object")
		return Included{}
	}

	inclusion, _ := root.Any("inclusion")
	rejectMinusZero(root, inclusion, "index")
	o := root.Object("inclusion")
	in := Included{Data: entry.AppendCanonical(nil), Index: o.Int("index"), Path: readMerklePath(o, "inclusion")}
	if len(in.Data) > merkle.EntryBytesMax {
		o.Failf("the entry is %d bytes, which exceeds the limit of %d", len(in.Data), merkle.EntryBytesMax)
	}

	_ = o.Done()
	return in
}

// readMerklePath reads the field "path", an array of hashes in hexadecimal, and records errors in o. parentField is the
// name of o in error messages.
func readMerklePath(o *pci.Object, parentField string) (path []merkle.Hash) {
	for i, text := range o.Texts("path", PathHashesMax, hex.EncodedLen(32)) {
		var h merkle.Hash
		if !pci.DecodeHex(h[:], text) {
			o.Failf("field %s.path: element %d must be 64 lowercase hexadecimal digits", parentField, i)
			break
		}
		path = append(path, h)
	}
	return path
}

// readSessionProof reads a bundle's "state" object, which proves a session's state after the entry at index. It has the
// session's record, and a chunk of the bitmap that marks each session's latest entry, with the hashes that link that
// chunk to the state commitment. It records errors in o, and does not verify the proof.
func readSessionProof(o *pci.Object, index int64) *entry.SessionProof {
	p := &entry.SessionProof{Index: index, Path: readMerklePath(o, "state")}
	chunk, ok := pci.DecodeBase64(o.Text("chunk", base64.StdEncoding.EncodedLen(entry.ChunkBytes)))
	if !ok || len(chunk) != entry.ChunkBytes {
		o.Failf("field state.chunk must be base64 of %d bytes", entry.ChunkBytes)
	}

	copy(p.Chunk[:], chunk)
	p.Record, ok = pci.DecodeBase64(o.Text("record", base64.StdEncoding.EncodedLen(RecordBytesMax)))
	if !ok || len(p.Record) == 0 || len(p.Record) > RecordBytesMax {
		o.Failf("field state.record must be base64 of 1 to %d bytes", RecordBytesMax)
	}

	digits := hex.EncodedLen(len(p.Root))
	if !pci.DecodeHex(p.Rest[:], o.Text("rest", digits)) || !pci.DecodeHex(p.Root[:], o.Text("root", digits)) {
		o.Failf("fields state.rest and state.root must be 64 lowercase hexadecimal digits")
	}

	_ = o.Done()
	return p
}
