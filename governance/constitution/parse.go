package constitution

import (
	"bytes"
	"fmt"
	"math"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/pci"
)

// Parse parses a constitution from YAML or JSON. Any error is of type [Problems].
func Parse(data []byte) (*Constitution, error) {
	c, problems := parseConstitution(data)
	if err := problems.sortedErr(); err != nil {
		return nil, err
	}
	return c, nil
}

func parseConstitution(data []byte) (*Constitution, Problems) {
	root, problems := parseYAMLOrJSON(data)
	if len(problems) > 0 {
		return nil, problems
	}

	r := &reader{}
	base := r.readExtends(root)
	if len(r.problems) > 0 {
		return nil, r.problems
	}

	c, problems := readDocument(root, base)
	if len(problems) > 0 {
		return nil, problems
	}
	if base != nil {
		// Both documents are within the limits, but their sum may not be.
		if _, err := ParseCanonical(c.Canonical()); err != nil {
			r.addProblem(r.asMapping(root, "").get("extends"), "extends",
				"exceeds a limit when combined with this document's labels and rules: %v", err)
			return nil, r.problems
		}
	}

	if n := len(c.Canonical()); n > DocumentBytesMax {
		message := fmt.Sprintf("the canonical form is %d bytes, which exceeds the limit of %d", n, DocumentBytesMax)
		return nil, Problems{{Line: 1, Column: 1, Message: message}}
	}
	return c, nil
}

// parseYAMLOrJSON parses YAML or JSON.
func parseYAMLOrJSON(data []byte) (*node, Problems) {
	root, problems := parseYAML(data)
	if len(problems) == 0 {
		return root, nil
	}

	// JSON is YAML except for characters that it writes as two escapes.
	v, err := pci.Parse(data, pci.Limits{BytesMax: DocumentBytesMax, DepthMax: depthMax})
	if err != nil {
		return nil, problems
	}
	return nodeFromJSON(v), nil
}

// checkCanonical returns a problem unless a document came in the form in which this program writes it.
func checkCanonical(canonical []byte, given pci.Value) Problems {
	if bytes.Equal(canonical, given.AppendCanonical(nil)) {
		return nil
	}
	return Problems{{Message: "not in canonical form: fields are missing or out of order, " +
		"or numbers are not formatted canonically"}}
}

// ParseCanonical parses a constitution, which must be in the canonical form used in replicated state. The error is a
// [*pci.Reject] if text is not valid JSON, and of type [Problems] otherwise.
func ParseCanonical(text []byte) (*Constitution, error) {
	v, err := pci.Parse(text, pci.Limits{BytesMax: DocumentBytesMax, DepthMax: depthMax})
	if err != nil {
		return nil, fmt.Errorf("read constitution: %w", err)
	}

	c, problems := readDocument(nodeFromJSON(v), nil)
	if len(problems) == 0 {
		problems = checkCanonical(c.Canonical(), v)
	}

	if err := problems.sortedErr(); err != nil {
		return nil, err
	}
	return c, nil
}

type reader struct {
	problems    Problems
	sourceLines [][]rune // of the text, while YAML is read
}

func (r *reader) addProblem(n *node, path, format string, args ...any) {
	r.problems = append(r.problems, Problem{
		Line:    n.pos.line,
		Column:  n.pos.column,
		Path:    path,
		Message: fmt.Sprintf(format, args...),
	})
}

// readDocument reads a document. base is the constitution that it extends, or nil.
func readDocument(root *node, base *Constitution) (*Constitution, Problems) {
	parser := &reader{}
	doc := defaultSettings()
	if !parser.checkVersion(root) {
		return nil, parser.problems // further faults may only come from the other version
	}

	known := []string{
		"version", "thresholds", "limits", "budget", "breaker", "disclose", "labels", "tools", "rules", "finders",
	}
	if base != nil {
		known = append(known, "extends")
	}

	m := parser.asMapping(root, "", known...)
	if m == nil {
		return nil, parser.problems
	}

	parser.readThresholds(m.get("thresholds"), &doc.Thresholds)
	parser.readLimits(m.get("limits"), &doc.Limits)
	parser.readBudget(m.get("budget"), &doc.Budget)
	parser.readBreaker(m.get("breaker"), &doc.Breaker)
	doc.Labels = parser.readLabels(m.get("labels"))
	if base != nil {
		doc.Labels = mergeLabels(doc.Labels, base.Labels)
	}

	doc.Rules = parser.readRules(m.get("rules"), effect.FederationLayer, doc.Labels)
	if base != nil {
		parser.checkAuditModeOverrides(m.get("rules"), doc.Rules, base.Rules)
		doc.Rules = appendInheritedRules(doc.Rules, base.Rules)
	}

	if list := m.get("disclose"); list != nil {
		doc.Disclose = parser.readDisclose(list, doc.Labels)
	}

	doc.Tools = parser.readTools(m.get("tools"))
	doc.Finders = m.readFinders()
	return &doc, parser.problems
}

// readFinders reads keys and not ids, because a node without another region's ledger cannot check that region's ids.
func (m *mapping) readFinders() []string {
	keys := m.readStringSet("finders", FindersMax, PatternBytesMax)
	for _, key := range keys {
		var public [32]byte
		if !pci.DecodeHex(public[:], key) {
			m.r.addProblem(m.get("finders"), "finders",
				"must be public keys (64 lowercase hexadecimal digits), not %q: "+
					"run `bizra keygen --public FILE` to print one", key)
		}
	}
	return keys
}

func (r *reader) checkVersion(root *node) bool {
	m := &mapping{r, root, ""}
	version := int64(0)
	switch at := m.get("version"); {
	case root.kind != mapNode:
		return true // the caller reports it
	case at == nil:
		r.addProblem(root, "version", "is required: this binary supports version %d", Version)
	default:
		m.readInt("version", &version, 0, math.MaxInt64)
		if version != Version && len(r.problems) == 0 {
			r.addProblem(at, "version", "%d is not supported: this binary supports version %d; "+
				"a newer version of bizra may be able to read it",
				version, Version)
		}
	}

	return len(r.problems) == 0
}

func (r *reader) readThresholds(n *node, t *Thresholds) {
	m := r.asMapping(n, "thresholds", "ihsan_min", "snr_min", "fate_min", "timestamp_window_ms", "nonce_window_ms")
	if m == nil {
		return
	}

	m.readFloat("ihsan_min", &t.IhsanMin, 1)
	m.readFloat("snr_min", &t.SNRMin, 1)
	m.readFloat("fate_min", &t.FateMin, 1)
	if t.FateMin == 0 {
		r.addProblem(m.get("fate_min"), "thresholds.fate_min", "must be greater than 0, or no rule could deny a call")
	}

	m.readInt("timestamp_window_ms", &t.TimestampWindowMillis, 1_000, TimestampWindowMillisMax)
	m.readInt("nonce_window_ms", &t.NonceWindowMillis, 1_000, 24*3_600_000)

	// Otherwise a proof could be replayed after its nonce is forgotten, while its timestamp is still valid.
	if t.NonceWindowMillis <= 2*t.TimestampWindowMillis {
		at := m.get("nonce_window_ms")
		if at == nil {
			at = m.get("timestamp_window_ms")
		}
		r.addProblem(at, "thresholds.nonce_window_ms",
			"%d is too short: must be more than twice timestamp_window_ms (at least %d)",
			t.NonceWindowMillis, 2*t.TimestampWindowMillis+1)
	}
}

func (r *reader) readLimits(n *node, l *Limits) {
	m := r.asMapping(n, "limits", "proofs_per_minute", "proofs_per_day", "bytes_per_minute", "bytes_per_day",
		"refusals_per_minute", "state_mismatches_per_minute", "open_registration", "history_days", "memories_per_owner",
		"checkpoint_gap_ms")
	if m == nil {
		return
	}

	m.readInt("proofs_per_minute", &l.ProofsPerMinute, 1, quotaProofsMax)
	m.readInt("proofs_per_day", &l.ProofsPerDay, 1, quotaProofsMax)
	m.readInt("bytes_per_minute", &l.BytesPerMinute, 1, quotaBytesMax)
	m.readInt("bytes_per_day", &l.BytesPerDay, 1, quotaBytesMax)
	m.readInt("refusals_per_minute", &l.RefusalsPerMinute, 1, denialsPerMinuteMax)
	m.readInt("state_mismatches_per_minute", &l.StateMismatchesPerMinute, 1, denialsPerMinuteMax)
	m.readBool("open_registration", &l.OpenRegistration)
	m.readInt("history_days", &l.HistoryDays, historyDaysMin, historyDaysMax)
	m.readInt("memories_per_owner", &l.MemoriesPerOwner, 1, quotaProofsMax)
	m.readInt("checkpoint_gap_ms", &l.CheckpointGapMillis, CheckpointGapMillisMin, checkpointGapMillisMax)
}

// reputationMax is less than 0.83, the reputation of an agent without violations.
const reputationMax = 0.8

func (r *reader) readBreaker(n *node, breaker *reputation.Breaker) {
	m := r.asMapping(n, "breaker", "open_below", "close_at")
	if m == nil {
		return
	}

	m.readFloat("open_below", &breaker.OpenBelow, reputationMax)
	m.readFloat("close_at", &breaker.CloseAt, reputationMax)
	if len(r.problems) == 0 && breaker.CloseAt <= breaker.OpenBelow {
		r.addProblem(n, "breaker.close_at", "is %v, but must be greater than open_below (%v)",
			breaker.CloseAt, breaker.OpenBelow)
	}
}
