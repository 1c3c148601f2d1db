package wire

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"math"
	"unicode/utf8"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// A packed receipt is a JSON string with the values of a receipt in base64, without their names. It exists because
// reading a receipt with encoding/json takes longer than signing its proof. docs/reference/http.md defines the form.

// A client sends this header and value to accept packed receipts (RFC 7240). A new encoding requires a new value.
const (
	HeaderPrefer = "Prefer"
	PreferPacked = "receipts=packed-1"
)

// PreferMinimal asks GET /v1/policy for the hashes without the rules.
const PreferMinimal = "return=minimal"

// With PreferIndependent, a node decides each line of a batch by itself. It answers in any order, with lines of the
// form [INDEX,RETRY_AFTER,RESULT], and with HeaderPreferenceApplied.
const (
	PreferIndependent       = "lines=independent"
	HeaderPreferenceApplied = "Preference-Applied"
	IndependentBytesMax     = 64 << 10 // of such a batch
)

const (
	packedBytesTypical = 640
	floatBytes         = 8
)

var errNotPacked = errors.New("decode outcome: string is not a packed receipt")

// CanPack reports whether r can be packed without losing information. This is true for most accepted steps.
func CanPack(r *outcome.Receipt) bool {
	hasRuling := r.Ruling != nil || len(r.AuditRules) > 0 || r.Targets != nil
	hasTrade := r.Market != nil || r.Unlicensed != nil || r.Beyond != nil
	hasEarlier := r.Retries != 0 || r.Repeats != 0
	hasDetails := hasRuling || hasTrade || hasEarlier
	hasMore := hasDetails || r.ClockTime != 0 || r.Call != ""

	return r.Accepted() && r.Head == r.Digest && !hasMore
}

// AppendPacked appends the packed encoding of r to dst and returns the extended buffer. [CanPack] must be true for r.
func AppendPacked(dst []byte, r *outcome.Receipt) []byte {
	codec := receiptCodec{buf: make([]byte, 0, packedBytesTypical)}
	codec.codeReceipt(r)

	dst = append(dst, '"')
	dst = base64.StdEncoding.AppendEncode(dst, codec.buf)
	return append(dst, '"')
}

// unpackReceipt reads a packed receipt from the text after its opening quote.
func unpackReceipt(text []byte) (*outcome.Receipt, error) {
	encoded, closed := bytes.CutSuffix(text, []byte{'"'})
	values, valid := pci.DecodeBase64(string(encoded))
	if !closed || !valid {
		return nil, errNotPacked
	}

	r := &outcome.Receipt{}
	codec := receiptCodec{buf: values, decoding: true}
	codec.codeReceipt(r)
	if codec.malformed || len(codec.buf) > 0 || r.Finality == "" {
		return nil, errNotPacked
	}

	r.Head = r.Digest
	return r, nil
}

// receiptCodec encodes or decodes values, so that one list of fields serves both directions. Each of its code methods
// appends its arguments to buf or, when decoding, sets them from buf. Encoding changes no value.
type receiptCodec struct {
	buf       []byte // written so far, or still to be read
	decoding  bool
	malformed bool
}

// codeReceipt encodes or decodes the fields of a packed receipt. Their order is part of the format.
func (c *receiptCodec) codeReceipt(receipt *outcome.Receipt) {
	c.codeStrings(&receipt.Digest, &receipt.EnvelopeID, &receipt.Name, &receipt.Reason, &receipt.Message,
		&receipt.Region, &receipt.Action, &receipt.AgentID)
	c.codeStrings(&receipt.Session, &receipt.From, &receipt.State, &receipt.Record, &receipt.Finality)
	c.codeStrings(&receipt.PolicyHash, (*string)(&receipt.Verdict))
	codeInts(c, &receipt.Ends)
	codeInts(c, &receipt.Version)
	codeInts(c, &receipt.Time)
	c.codeBool(&receipt.Repeated)

	if codePresence(c, &receipt.Index) {
		codeInts(c, receipt.Index)
	}

	if codePresence(c, &receipt.NTU) {
		c.codeFloats(&receipt.NTU.Belief, &receipt.NTU.Entropy, &receipt.NTU.Potential)
	}

	if codePresence(c, &receipt.Fate) {
		c.codeFate(receipt.Fate)
	}

	if codePresence(c, &receipt.Agent) {
		c.codeStrings(&receipt.Agent.Name, &receipt.Agent.Owner)
		c.codeFloats(&receipt.Agent.Reputation)
		codeInts(c, &receipt.Agent.Closes, &receipt.Agent.Until)
		c.codeEnum(&receipt.Agent.Breaker)
	}

	if codePresence(c, &receipt.Budget) {
		c.codeEnum(&receipt.Budget.Tier)
		codeInts(c, &receipt.Budget.Calls, &receipt.Budget.Limit)
	}

	c.codeEffects(&receipt.Added)
}

func (c *receiptCodec) codeFate(decision *fate.Decision) {
	scores := &decision.Scores
	all := []*fate.Score{&scores.Fidelity, &scores.Accountability, &scores.Transparency, &scores.Ethics}
	for _, score := range all {
		c.codeFloats((*float64)(&score.Value))
		c.codeEnum(&score.By)
		c.codeStrings((*string)(&score.Reason))
	}

	c.codeFloats(&decision.Composite, &decision.Threshold)
	c.codeBool(&decision.Passed)
}

// codeEffects encodes or decodes a list of effects, preceded by its length.
func (c *receiptCodec) codeEffects(list *[]effect.Effect) {
	count := len(*list)
	codeInts(c, &count)

	if c.decoding && count != 0 {
		// The region adds at most what the leader found, and the effect of a declared tool.
		if count < 0 || count > effect.Max+1 {
			c.malformed = true
			return
		}
		*list = make([]effect.Effect, count)
	}

	for i := range *list {
		one := &(*list)[i]
		c.codeStrings((*string)(&one.Does), (*string)(&one.What), (*string)(&one.Where))
		c.codeStrings((*string)(&one.Labels), (*string)(&one.TargetOrigin))
		c.codeBool(&one.Whole)
		c.codeBool(&one.Lost)
	}
}

// readBytes consumes n bytes. If fewer remain, it marks the input as malformed and returns nil.
func (c *receiptCodec) readBytes(n int) []byte {
	if n < 0 || n > len(c.buf) {
		c.malformed = true
		return nil
	}

	taken := c.buf[:n]
	c.buf = c.buf[n:]
	return taken
}

// codeInts encodes or decodes integers as varints.
func codeInts[T ~int | ~int64](c *receiptCodec, values ...*T) {
	for _, value := range values {
		if !c.decoding {
			c.buf = binary.AppendVarint(c.buf, int64(*value))
			continue
		}

		number, size := binary.Varint(c.buf)
		if size <= 0 {
			c.malformed = true
			return
		}
		c.buf = c.buf[size:]
		*value = T(number)
	}
}

// codeFloats encodes or decodes floats as 8 little-endian bytes each.
func (c *receiptCodec) codeFloats(values ...*float64) {
	for _, value := range values {
		if !c.decoding {
			c.buf = binary.LittleEndian.AppendUint64(c.buf, math.Float64bits(*value))
			continue
		}

		bits := c.readBytes(floatBytes)
		if bits == nil {
			return
		}
		*value = math.Float64frombits(binary.LittleEndian.Uint64(bits))

		// JSON has no such numbers, so no caller expects them.
		if math.IsNaN(*value) || math.IsInf(*value, 0) {
			c.malformed = true
		}
	}
}

// codeStrings encodes or decodes UTF-8 strings, each preceded by its length.
func (c *receiptCodec) codeStrings(values ...*string) {
	for _, value := range values {
		length := len(*value)
		codeInts(c, &length)
		if !c.decoding {
			c.buf = append(c.buf, *value...)
			continue
		}

		*value = string(c.readBytes(length))
		if !utf8.ValidString(*value) {
			c.malformed = true
		}
	}
}

// enumeration is a value that is encoded by its name, as in JSON.
type enumeration interface {
	String() string
	UnmarshalText(name []byte) error
}

// codeEnum encodes or decodes an enumeration by its name.
func (c *receiptCodec) codeEnum(value enumeration) {
	name := value.String()
	c.codeStrings(&name)

	if c.decoding && value.UnmarshalText([]byte(name)) != nil {
		c.malformed = true
	}
}

// codeBool encodes or decodes a boolean as the varint 0 or 1.
func (c *receiptCodec) codeBool(value *bool) {
	number := 0
	if *value {
		number = 1
	}

	codeInts(c, &number)
	if c.decoding {
		*value = number != 0
	}
}

// codePresence reads or writes whether an optional value follows. When it reads, it allocates the value.
func codePresence[T any](c *receiptCodec, value **T) bool {
	present := *value != nil
	c.codeBool(&present)

	if present && c.decoding {
		*value = new(T)
	}
	return present
}
