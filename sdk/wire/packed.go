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

const (
	packedUsualBytes = 640
	floatBytes       = 8
)

var errNotPacked = errors.New("decode outcome: string is not a packed receipt")

// CanPack reports whether r can be packed without losing information. This is true for most accepted steps.
func CanPack(r *outcome.Receipt) bool {
	hasRuling := r.Ruling != nil || len(r.Trials) > 0 || r.Targets != nil
	hasTrade := r.Market != nil || r.Unlicensed != nil || r.Beyond != nil
	hasEarlier := r.Retries != 0 || r.Repeats != 0
	hasMore := hasRuling || hasTrade || hasEarlier || r.ClockTime != 0

	return r.Accepted() && r.Head == r.Digest && !hasMore
}

// AppendPacked appends the packed encoding of r to dst and returns the extended buffer. [CanPack] must be true for r.
func AppendPacked(dst []byte, r *outcome.Receipt) []byte {
	p := packer{bytes: make([]byte, 0, packedUsualBytes)}
	p.receipt(r)

	dst = append(dst, '"')
	dst = base64.StdEncoding.AppendEncode(dst, p.bytes)
	return append(dst, '"')
}

// unpack reads a packed receipt from the text after its opening quote.
func unpack(text []byte) (*outcome.Receipt, error) {
	encoded, closed := bytes.CutSuffix(text, []byte{'"'})
	values, valid := pci.DecodeBase64(string(encoded))
	if !closed || !valid {
		return nil, errNotPacked
	}

	r := &outcome.Receipt{}
	p := packer{bytes: values, reading: true}
	p.receipt(r)
	if p.damaged || len(p.bytes) > 0 || r.Finality == "" {
		return nil, errNotPacked
	}

	r.Head = r.Digest
	return r, nil
}

// packer reads or writes values, so that one list of fields serves both directions. Writing changes no value.
type packer struct {
	bytes   []byte // written so far, or still to be read
	reading bool
	damaged bool
}

func (p *packer) receipt(receipt *outcome.Receipt) {
	p.texts(&receipt.Digest, &receipt.EnvelopeID, &receipt.Name, &receipt.Reason, &receipt.Message, &receipt.Region,
		&receipt.Action, &receipt.AgentID)
	p.texts(&receipt.Session, &receipt.From, &receipt.State, &receipt.Record, &receipt.Finality, &receipt.PolicyHash)
	p.texts((*string)(&receipt.Verdict))
	packInts(p, &receipt.Ends)
	packInts(p, &receipt.Version)
	packInts(p, &receipt.Time)
	p.flag(&receipt.Repeated)

	if packPresence(p, &receipt.Index) {
		packInts(p, receipt.Index)
	}

	if packPresence(p, &receipt.NTU) {
		p.floats(&receipt.NTU.Belief, &receipt.NTU.Entropy, &receipt.NTU.Potential)
	}

	if packPresence(p, &receipt.Fate) {
		p.fate(receipt.Fate)
	}

	if packPresence(p, &receipt.Agent) {
		p.texts(&receipt.Agent.Name, &receipt.Agent.Owner)
		p.floats(&receipt.Agent.Reputation)
		packInts(p, &receipt.Agent.Closes, &receipt.Agent.Until)
		p.token(&receipt.Agent.Breaker)
	}

	if packPresence(p, &receipt.Budget) {
		p.token(&receipt.Budget.Tier)
		packInts(p, &receipt.Budget.Calls, &receipt.Budget.Limit)
	}

	p.effects(&receipt.Added)
}

func (p *packer) fate(decision *fate.Decision) {
	scores := &decision.Scores
	all := []*fate.Score{&scores.Fidelity, &scores.Accountability, &scores.Transparency, &scores.Ethics}
	for _, score := range all {
		p.floats((*float64)(&score.Value))
		p.token(&score.By)
		p.texts((*string)(&score.Reason))
	}

	p.floats(&decision.Composite, &decision.Threshold)
	p.flag(&decision.Passed)
}

func (p *packer) effects(list *[]effect.Effect) {
	count := len(*list)
	packInts(p, &count)

	if p.reading && count != 0 {
		// The region adds at most what the leader found, and the effect of a declared tool.
		if count < 0 || count > effect.Max+1 {
			p.damaged = true
			return
		}
		*list = make([]effect.Effect, count)
	}

	for i := range *list {
		one := &(*list)[i]
		p.texts((*string)(&one.Does), (*string)(&one.What), (*string)(&one.Where))
		p.texts((*string)(&one.Labels), (*string)(&one.Origin))
		p.flag(&one.Whole)
		p.flag(&one.Lost)
	}
}

// take reads n bytes. It returns nil if there are not as many.
func (p *packer) take(n int) []byte {
	if n < 0 || n > len(p.bytes) {
		p.damaged = true
		return nil
	}

	taken := p.bytes[:n]
	p.bytes = p.bytes[n:]
	return taken
}

func packInts[T ~int | ~int64](p *packer, values ...*T) {
	for _, value := range values {
		if !p.reading {
			p.bytes = binary.AppendVarint(p.bytes, int64(*value))
			continue
		}

		number, size := binary.Varint(p.bytes)
		if size <= 0 {
			p.damaged = true
			return
		}
		p.bytes = p.bytes[size:]
		*value = T(number)
	}
}

func (p *packer) floats(values ...*float64) {
	for _, value := range values {
		if !p.reading {
			p.bytes = binary.LittleEndian.AppendUint64(p.bytes, math.Float64bits(*value))
			continue
		}

		bits := p.take(floatBytes)
		if bits == nil {
			return
		}
		*value = math.Float64frombits(binary.LittleEndian.Uint64(bits))

		// JSON has no such numbers, so no caller expects them.
		if math.IsNaN(*value) || math.IsInf(*value, 0) {
			p.damaged = true
		}
	}
}

func (p *packer) texts(values ...*string) {
	for _, value := range values {
		length := len(*value)
		packInts(p, &length)
		if !p.reading {
			p.bytes = append(p.bytes, *value...)
			continue
		}

		*value = string(p.take(length))
		if !utf8.ValidString(*value) {
			p.damaged = true
		}
	}
}

// enumeration is a value that travels by its name, as in JSON.
type enumeration interface {
	String() string
	UnmarshalText(name []byte) error
}

func (p *packer) token(value enumeration) {
	name := value.String()
	p.texts(&name)

	if p.reading && value.UnmarshalText([]byte(name)) != nil {
		p.damaged = true
	}
}

func (p *packer) flag(value *bool) {
	number := 0
	if *value {
		number = 1
	}

	packInts(p, &number)
	if p.reading {
		*value = number != 0
	}
}

// packPresence reads or writes whether an optional value follows. When it reads, it allocates the value.
func packPresence[T any](p *packer, value **T) bool {
	present := *value != nil
	p.flag(&present)

	if present && p.reading {
		*value = new(T)
	}
	return present
}
