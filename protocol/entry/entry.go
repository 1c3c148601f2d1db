package entry

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
)

// Entry kinds. Every state change is an entry; seals, votes and certificates are not.
const (
	KindProof    = "proof"    // a proof and its outcome
	KindGenesis  = "genesis"  // the first entry, which names the federation document and the state version
	KindEpoch    = "epoch"    // settles one or more epochs of the market
	KindVersion  = "version"  // the next state version is active after this entry
	KindDocument = "document" // a step of the region toward the next federation document; see [DocumentStep]
)

const entryVersion = 1

// Entry is a leaf of the ledger.
type Entry struct {
	Kind       string
	Region     string
	Index      int64
	TimeMillis int64 // log time
	// AheadMillis is how far log time was ahead of the leader's clock. It is 0 unless that clock was behind an earlier
	// clock reading.
	AheadMillis int64
	Envelope    *pci.Envelope     // nil unless the kind is [KindProof]
	Analysis    *outcome.Analysis // nil except for a tool call whose input the leader received
	Outcome     Outcome
}

// ClockMillis returns the time on the leader's clock when the entry was created, in Unix milliseconds. That can be
// behind the entry's log time, which never decreases.
func (e *Entry) ClockMillis() int64 { return e.TimeMillis - e.AheadMillis }

// OpensSession reports whether the entry created a session's first node, through session.open or a first transition.
// Such an entry has a new node (Head), but no previous state (From).
func (e *Entry) OpensSession() bool { return e.Outcome.Head != "" && e.Outcome.From == "" }

// Accepted reports whether the entry contains an accepted proof of the given action.
func (e *Entry) Accepted(action string) bool {
	return e.Kind == KindProof && e.Envelope.Payload.Action == action && e.Outcome.Code == pci.Success
}

// Effects returns the description of what the entry's tool call does, as the rules evaluated it: the effects that the
// agent signed and those that the region added. For storing a memory, they follow from its scope. The entry must have
// an envelope.
func (e *Entry) Effects() []effect.Effect {
	data := e.Envelope.Payload.Data
	if e.Envelope.Payload.Action == action.MemoryStore {
		return memory.Effects(data.At("scope").String())
	}

	signed := effect.ReadList(pci.ReadObject(data))
	return effect.Union(signed, e.Outcome.Added)
}

// ClaimedConditions returns the sorted IDs of the rule conditions that the sender has signed as false ("cleared"), and
// that the leader has found neither false (Cleared) nor true (Held). The call was exempt from those rules on the
// sender's word alone. The entry must have an envelope.
func (e *Entry) ClaimedConditions() (ids []string) {
	for _, signed := range e.Envelope.Payload.Data.At("cleared").Elems() {
		id := signed.String()
		if e.Analysis == nil || (!slices.Contains(e.Analysis.Cleared, id) && !slices.Contains(e.Analysis.Held, id)) {
			ids = append(ids, id)
		}
	}

	slices.Sort(ids)
	return slices.Compact(ids)
}

// AppendCanonical appends the entry's canonical JSON, which is the data of the leaf.
func (e *Entry) AppendCanonical(b []byte) []byte {
	b, _ = e.AppendChecked(b) // the output is complete even if a field is invalid
	return b
}

// AppendChecked is like [Entry.AppendCanonical] but also returns an error if [Parse] would reject any field.
func (e *Entry) AppendChecked(b []byte) ([]byte, error) {
	envelope := []byte(jsonNull)
	if e.Envelope != nil {
		envelope = e.Envelope.Canonical()
	}
	const withOutcome = true
	return pci.AppendCheckedObject(b, func(m *pci.Fields) { e.fields(m, &envelope, withOutcome) })
}

// fields reads or writes the entry's JSON fields in canonical order. The envelope passes through as raw JSON, which the
// caller encodes or decodes. The outcome is skipped unless withOutcome is set.
func (e *Entry) fields(m *pci.Fields, envelope *[]byte, withOutcome bool) {
	// "ahead" is how far log time was ahead of the leader's clock. It is written if set, and read if present.
	if e.AheadMillis != 0 || m.Has("ahead") {
		m.Int("ahead", &e.AheadMillis)
	}

	m.Raw("envelope", envelope)
	m.Int("index", &e.Index)
	pci.Optional(m, "input_analysis", &e.Analysis, (*outcome.Analysis).Fields)
	m.Text("kind", &e.Kind, 16)
	if withOutcome {
		m.Object("outcome", func(m *pci.Fields) { e.Outcome.fields(m, e.Kind) })
	}

	m.Text("region", &e.Region, 63)
	m.Int("time", &e.TimeMillis)
	version := int64(entryVersion)
	m.Int("v", &version)
}

const jsonNull = "null"

// Parse parses the data of a leaf. It accepts only the canonical form, and only known versions and kinds.
func Parse(data []byte) (*Entry, error) { return parseEntry(data, true, false) }

// ParseOpen is like [Parse] but ignores what a later release may add without a new version: see "Later releases" in
// docs/spec/protocol.md. It is only for the entries in a bundle. The result may not encode to data again.
func ParseOpen(data []byte) (*Entry, error) { return parseEntry(data, true, true) }

// ParseForReplay is like [Parse] but is intended for a state machine that replays the entry. For a session's
// transition, the most common entry, it leaves the outcome empty and does not check the canonical form, because the
// state machine recomputes the whole entry and compares it with data byte for byte.
func ParseForReplay(data []byte) (*Entry, error) { return parseEntry(data, false, false) }

// ParseBrief is for a reader that matches attachments with an entry whose hash is verified. It takes less than half the
// time of [Parse]. Of a proof, it reads only the index, the envelope, and the outcome's code, session and verdict.
func ParseBrief(data []byte) (*Entry, error) {
	envelope, rest := cutEnvelope(data, true)
	v, err := pci.Parse(rest, pci.Limits{BytesMax: merkle.EntryBytesMax, DepthMax: pci.DepthMax + 1})
	if envelope == nil || err != nil || !bytes.HasSuffix(data, []byte(versionSuffix)) {
		return Parse(data)
	}

	e := &Entry{Kind: KindProof, Envelope: envelope}
	e.Index, _ = v.At("index").Int64()
	for _, field := range v.At("outcome").AppendFields(make([]pci.Field, 0, 24)) {
		switch field.Name {
		case "code":
			code, _ := field.Value.Int64()
			e.Outcome.Code = pci.Code(code) //nolint:gosec // the state machine has written it
		case "session":
			e.Outcome.Session = field.Value.String()
		case "verdict":
			e.Outcome.Verdict = outcome.Verdict(field.Value.String())
		}
	}
	return e, nil
}

var versionSuffix = fmt.Sprintf(`"v":%d}`, entryVersion) //nolint:gochecknoglobals // constant

// cutEnvelope decodes the signed envelope in an entry's JSON, and returns the rest of the entry with null in the
// envelope's place. That avoids parsing the envelope twice. If there is no valid envelope, it returns nil and the whole
// entry. Unless needsOutcome is set, the outcome of a session's transition becomes null too.
func cutEnvelope(data []byte, needsOutcome bool) (envelope *pci.Envelope, rest []byte) {
	const name = `"envelope":`
	before, value, _ := bytes.Cut(data, []byte(name)) // in a valid entry, only a number can precede it

	envelope, after := pci.CutEnvelope(value)

	// Leave an oversized entry whole, so that the caller's size limit rejects it.
	if envelope == nil || len(data) > merkle.EntryBytesMax {
		return nil, data
	}

	if !needsOutcome && envelope.Payload.Action == action.SessionTransition {
		// In a valid entry, an analysis has no kind, and only numbers follow the region. A replay rejects any other.
		const outcomeName, regionName = `,"kind":"proof","outcome":`, `,"region":`
		middle, outcomeAndRest, _ := bytes.Cut(after, []byte(outcomeName))
		if end := bytes.LastIndex(outcomeAndRest, []byte(regionName)); end >= 0 {
			return envelope, slices.Concat(
				before, []byte(name+jsonNull), middle, []byte(outcomeName+jsonNull), outcomeAndRest[end:])
		}
	}
	return envelope, slices.Concat(before, []byte(name+jsonNull), after)
}

// parseEntry implements [Parse] and [ParseForReplay]. If needsOutcome is false and the entry is a session's transition,
// it neither decodes the outcome nor checks that data is canonical, because a replay recomputes the entry and compares
// the bytes.
func parseEntry(data []byte, needsOutcome, isOpen bool) (*Entry, error) {
	var envelope *pci.Envelope
	rest := data
	if !isOpen { // an unknown field before the envelope may contain another one
		envelope, rest = cutEnvelope(data, needsOutcome)
	}

	whole, err := pci.Parse(rest, pci.Limits{BytesMax: merkle.EntryBytesMax, DepthMax: pci.DepthMax + 1})
	if err != nil {
		return nil, fmt.Errorf("decode entry: %w", err)
	}
	read := pci.ReadObject
	if isOpen {
		read = pci.ReadOpenObject
	}
	object := read(whole)
	if ver := object.Int("v"); ver != entryVersion {
		object.Failf("unsupported entry version %d (this binary supports version %d): "+
			"a newer version of bizra may be able to read it",
			ver, entryVersion)
	}

	isTransition := envelope != nil && envelope.Payload.Action == action.SessionTransition
	withOutcome := needsOutcome || !isTransition
	if !withOutcome {
		object.Any("outcome") // keeps Done from rejecting the field as unknown
	}

	parsed := Entry{Envelope: envelope}
	var rawEnvelope []byte
	object.Read(func(m *pci.Fields) { parsed.fields(m, &rawEnvelope, withOutcome) })
	switch parsed.Kind {
	case KindProof:
	case KindGenesis, KindVersion, KindEpoch, KindDocument:
		if envelope != nil || string(rawEnvelope) != jsonNull {
			object.Failf("an entry of kind %s has no envelope", parsed.Kind)
		}
	default:
		object.Failf("unknown entry kind %q: a newer version of bizra may be able to read it", parsed.Kind)
	}
	if isOpen {
		parsed.checkWritable(object, whole)
	}
	if err := object.Done(); err != nil {
		return nil, fmt.Errorf("decode entry: %w", err)
	}

	// cutEnvelope does not say why it failed. Decode the envelope separately to get a specific error.
	if parsed.Kind == KindProof && envelope == nil {
		if parsed.Envelope, err = pci.DecodeCanonical(rawEnvelope); err != nil {
			return nil, fmt.Errorf("decode entry: envelope: %w", err)
		}
	}
	if withOutcome && !isOpen && !bytes.Equal(parsed.AppendCanonical(make([]byte, 0, len(data))), data) {
		return nil, fmt.Errorf("decode entry: not in canonical form")
	}
	return &parsed, nil
}

// checkWritable fails if no region writes the entry, which was read from whole. A node finds that out when it encodes
// or replays the entry, but a verifier of bundles does neither.
func (e *Entry) checkWritable(o *pci.Object, whole pci.Value) {
	if _, has := whole.At("outcome").Get("added"); has && len(e.Outcome.Added) == 0 {
		o.Failf("outcome.added is empty")
	}
	if _, has := whole.Get("input_analysis"); has && e.Analysis == nil {
		o.Failf("input_analysis is null")
	}

	verdict := e.Outcome.Verdict
	isAccepting := verdict == outcome.Allowed || verdict == outcome.Recorded
	if verdict != "" && isAccepting != (e.Outcome.Code == pci.Success) {
		o.Failf("the verdict %s contradicts outcome.code", verdict)
	}
}
