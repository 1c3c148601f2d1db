package attest

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// Kind is the type of a message. Numbers are never reused.
type Kind uint8

// Message types.
const (
	KindCheckpoint  Kind = 1 // a checkpoint note
	KindCosignature Kind = 2 // a region's cosignature and the body that it signs
	KindCertificate Kind = 3 // a certificate
	KindRefusal     Kind = 4 // a region's refusal to cosign
	KindEvidence    Kind = 5 // evidence, and the region that equivocated
)

// Limits of messages.
const (
	// MessageBytesMax is the size of the longest message, a certificate.
	MessageBytesMax = certificate.NoteBytesMax + 32
	// ExchangeMessagesMax and ExchangeBytesMax limit the messages of an [Exchange]. A request has a checkpoint, a
	// certificate and evidence. Evidence that does not fit goes into the next one.
	ExchangeMessagesMax = 6
	ExchangeBytesMax    = 128 << 10

	messageVersion      = 1
	exchangeVersion     = 1
	regionBytesMax      = 63
	cosignatureBytesMax = checkpoint.BodyBytesMax + certificate.LineBytesMax + regionBytesMax + 16
	evidenceBytesMax    = checkpoint.EvidenceBytesMax + regionBytesMax + 16
)

var (
	// ErrMessage means that a message is invalid under every federation document and at every time, so the sender is at
	// fault.
	ErrMessage = errors.New("invalid attestation message")
	// ErrOtherDocument means that a message belongs to another federation document or message version, under which it
	// may be valid.
	ErrOtherDocument = certificate.ErrOtherDocument
)

// Message is sent between regions, by gossip or stream. Its payload is signed, so it doesn't matter who forwards it.
type Message struct {
	_        struct{} `cbor:",toarray"`
	Kind     Kind
	Document int64 // version of the federation document
	Payload  []byte
}

type cosignaturePayload struct {
	_      struct{} `cbor:",toarray"`
	Region string
	Body   []byte
	Line   []byte
}

type evidencePayload struct {
	_        struct{} `cbor:",toarray"`
	Origin   string
	Evidence []byte
}

// Encode returns a version byte and the message in core deterministic CBOR.
func (m *Message) Encode() []byte {
	return append([]byte{messageVersion}, certificate.Marshal(m)...)
}

// EncodeCosignature encodes a message with a region's cosignature, line, of the body of another region's checkpoint.
// document is the version of the federation document.
func EncodeCosignature(document int64, region string, body, line []byte) []byte {
	m := Message{
		Kind:     KindCosignature,
		Document: document,
		Payload:  certificate.Marshal(&cosignaturePayload{Region: region, Body: body, Line: line}),
	}
	return m.Encode()
}

// EncodeEvidence encodes a message with evidence that the region origin has equivocated. document is the version of the
// federation document.
func EncodeEvidence(document int64, origin string, evidence []byte) []byte {
	m := Message{
		Kind:     KindEvidence,
		Document: document,
		Payload:  certificate.Marshal(&evidencePayload{Origin: origin, Evidence: evidence}),
	}
	return m.Encode()
}

// DecodeMessage decodes a message without verifying its signatures; see [Open]. It accepts only the encoding that
// [Message.Encode] produces. An error wraps [ErrMessage] or [ErrOtherDocument].
func DecodeMessage(data []byte) (*Message, error) {
	if len(data) == 0 || len(data) > MessageBytesMax {
		return nil, fmt.Errorf("%w: size is %d bytes, must be 1 to %d", ErrMessage, len(data), MessageBytesMax)
	}
	if data[0] != messageVersion {
		// It may be a valid message of a newer version: ignore it, but don't blame the sender.
		return nil, fmt.Errorf("%w: message version %d; this binary supports version %d",
			ErrOtherDocument, data[0], messageVersion)
	}

	m := &Message{}
	if err := certificate.Unmarshal(data[1:], m, ErrMessage); err != nil {
		return nil, err
	}

	payloadBytesMax := map[Kind]int{
		KindCheckpoint:  checkpoint.NoteBytesMax,
		KindCosignature: cosignatureBytesMax,
		KindCertificate: certificate.NoteBytesMax,
		KindRefusal:     certificate.RefusalBytesMax,
		KindEvidence:    evidenceBytesMax,
	}
	limit, ok := payloadBytesMax[m.Kind]
	switch {
	case !ok:
		return nil, fmt.Errorf("%w: unknown kind %d", ErrMessage, m.Kind)
	case len(m.Payload) > limit:
		return nil, fmt.Errorf("%w: %d bytes of kind %d (limit %d)", ErrMessage, len(m.Payload), m.Kind, limit)
	case m.Document < 1:
		return nil, fmt.Errorf("%w: document version %d", ErrMessage, m.Document)
	}

	return m, nil
}

// Statement is the verified content of a message.
type Statement struct {
	Kind       Kind
	Region     string                 // the signer: origin, cosigner or refuser; "" for evidence
	Origin     string                 // region that it is about
	Checkpoint *checkpoint.Checkpoint // of a checkpoint, cosignature or certificate
	Note       []byte                 // checkpoint note, certificate, or encoded evidence
	Line       []byte                 // signature line of a cosignature
	Refusal    *certificate.SignedRefusal
	Evidence   *checkpoint.Evidence
}

// Open decodes an attestation message, and verifies its signatures with the regions' keys in the federation document.
// An error wraps [ErrMessage] if the sender is at fault, and [ErrOtherDocument] if the message may be valid under
// another version. The gossip validators call it too.
func Open(data []byte, doc *federation.Document) (*Statement, error) {
	msg, err := DecodeMessage(data)
	if err != nil {
		return nil, err
	}
	if msg.Document != doc.Version {
		return nil, fmt.Errorf("%w: version %d instead of %d", ErrOtherDocument, msg.Document, doc.Version)
	}

	stmt := &Statement{Kind: msg.Kind, Note: msg.Payload}
	switch msg.Kind {
	case KindCheckpoint:
		err = stmt.openCheckpoint(doc)
	case KindCosignature:
		err = stmt.openCosignature(doc)
	case KindCertificate:
		stmt.Checkpoint, _, err = certificate.Verify(msg.Payload, doc)
	case KindRefusal:
		stmt.Refusal, err = certificate.OpenRefusal(msg.Payload, doc)
		if err == nil {
			stmt.Region = stmt.Refusal.Region
			stmt.Origin = checkpoint.RegionOf(stmt.Refusal.OriginLine)
		}
	default:
		err = stmt.openEvidence(doc)
	}

	if err != nil {
		if errors.Is(err, ErrOtherDocument) || errors.Is(err, ErrMessage) {
			return nil, err
		}
		return nil, fmt.Errorf("%w: %w", ErrMessage, err)
	}

	// Origin is the region that the message is about, and Region is the one that signed it.
	if stmt.Checkpoint != nil {
		stmt.Origin = stmt.Checkpoint.Region()
	}
	if msg.Kind == KindCheckpoint || msg.Kind == KindCertificate {
		stmt.Region = stmt.Origin
	}
	return stmt, nil
}

// parseNoteBody parses the checkpoint in a signed note. It does not verify the signature.
func parseNoteBody(note []byte) (*checkpoint.Checkpoint, error) {
	// An empty line separates the body from the signatures (C2SP signed-note).
	body, _, _ := bytes.Cut(note, []byte("\n\n"))
	return checkpoint.ParseBody(append(slices.Clip(body), '\n'))
}

// openCheckpoint verifies the signed checkpoint in s.Note with the log key that the federation document lists for its
// region, and sets s.Checkpoint.
func (s *Statement) openCheckpoint(doc *federation.Document) error {
	c, err := parseNoteBody(s.Note)
	if err != nil {
		return err
	}
	if err := certificate.CheckDocument(c, doc); err != nil {
		return err
	}

	origin, known := doc.Region(c.Region())
	if !known {
		return fmt.Errorf("%w: checkpoint for %q, which is not in the federation document", ErrMessage, c.OriginLine)
	}

	s.Checkpoint, err = checkpoint.Open(s.Note, c.OriginLine, origin.LogKey)
	return err
}

// openCosignature decodes the payload in s.Note, one region's signature of another's checkpoint. It verifies that with
// the signer's cosign key in the federation document, and fills in s.
func (s *Statement) openCosignature(doc *federation.Document) error {
	var payload cosignaturePayload
	if err := certificate.Unmarshal(s.Note, &payload, ErrMessage); err != nil {
		return err
	}

	c, err := checkpoint.ParseBody(payload.Body)
	if err != nil {
		return err
	}
	if _, known := doc.Region(c.Region()); !known {
		return fmt.Errorf("%w: cosignature for %q, which is not in the federation document", ErrMessage, c.OriginLine)
	}
	if _, err := certificate.CheckCosignature(payload.Body, payload.Line, doc, payload.Region); err != nil {
		return err
	}

	s.Region = payload.Region
	s.Checkpoint = c
	s.Line = payload.Line
	s.Note = nil
	return nil
}

// openEvidence decodes the payload in s.Note, two conflicting checkpoints of one region. It verifies that the region
// signed both, with its log key in the federation document, and fills in s.
func (s *Statement) openEvidence(doc *federation.Document) error {
	var payload evidencePayload
	if err := certificate.Unmarshal(s.Note, &payload, ErrMessage); err != nil {
		return err
	}

	origin, known := doc.Region(payload.Origin)
	if !known {
		return fmt.Errorf("%w: evidence against %.70q, which is not in the federation document",
			ErrMessage, payload.Origin)
	}

	e, err := checkpoint.ParseEvidence(payload.Evidence)
	if err != nil {
		return err
	}
	if err := e.Check(doc.OriginLine(payload.Origin), origin.LogKey); err != nil {
		return err
	}

	s.Origin = payload.Origin
	s.Evidence = e
	s.Note = payload.Evidence
	return nil
}

// Exchange is both the request and the response on a stream of /bizra/attest/1.0.0. It contains messages that the
// receiver may lack, and says what the sender already has, so that the receiver need not send that.
type Exchange struct {
	_         struct{} `cbor:",toarray"`
	Version   uint8
	Region    string   // of the sender
	To        string   // region of the receiver
	Document  int64    // version of the sender's federation document
	Certified int64    // size of the latest certificate of the receiver's region that the sender has, or 0
	Evidence  []string // regions against which the sender has evidence, sorted
	Messages  [][]byte // encoded
	Leader    []byte   // in a response: the peer ID of the sender's leader, if it knows one; set by the caller
}

// CountSignatures returns the most signatures that the receiver may have to verify, in a federation of so many regions.
func (x *Exchange) CountSignatures(regions int) (count int) {
	for _, data := range x.Messages {
		message, err := DecodeMessage(data)
		switch {
		case err == nil && message.Kind == KindCertificate:
			count += regions
		case err == nil && message.Kind == KindEvidence:
			count += 2
		default:
			count++
		}
	}
	return count
}

// Check returns an error if the exchange, which another region has sent, exceeds a limit or has an unknown version. It
// does not check the messages.
func (x *Exchange) Check() error {
	if x.Version != exchangeVersion {
		return fmt.Errorf("%w: exchange version %d; this binary supports version %d",
			ErrOtherDocument, x.Version, exchangeVersion)
	}

	total := 0
	for _, m := range x.Messages {
		total += len(m)
	}

	if len(x.Messages) > ExchangeMessagesMax || total > ExchangeBytesMax || len(x.Evidence) > federation.RegionsMax {
		return fmt.Errorf("%w: an exchange of %d messages with %d bytes and %d regions in evidence",
			ErrMessage, len(x.Messages), total, len(x.Evidence))
	}

	for _, r := range x.Evidence {
		if !federation.IsName(r) {
			return fmt.Errorf("%w: exchange lists invalid region %.70q", ErrMessage, r)
		}
	}

	return nil
}
