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
	if err := problems.firstErr(); err != nil {
		return nil, err
	}
	return c, nil
}

// parseConstitution implements [Parse]. It resolves "extends: default", which inherits the built-in labels and rules,
// and checks that the result is also valid in canonical form, which is what replicas read. The problems are unsorted.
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
		// The document and its base are each within the limits, but their combination may not be.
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

// parseYAMLOrJSON parses data as YAML, or else as JSON. If both fail, it returns the YAML problems.
func parseYAMLOrJSON(data []byte) (*node, Problems) {
	root, problems := parseYAML(data)
	if len(problems) == 0 {
		return root, nil
	}

	// JSON is valid YAML, except for characters that it escapes as surrogate pairs.
	v, err := pci.Parse(data, pci.Limits{BytesMax: DocumentBytesMax, DepthMax: depthMax})
	if err != nil {
		return nil, problems
	}
	return nodeFromJSON(v), nil
}

// checkCanonical returns a problem unless given, the JSON that was received, equals canonical, the re-encoding of what
// was parsed from it.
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

// reader converts a document's nodes to typed values. It collects problems instead of stopping at the first.
type reader struct {
	problems    Problems
	isVersion2  bool     // set by checkVersion
	sourceLines [][]rune // set only while converting YAML; see startsWithTagIndicator
}

// addProblem records a problem at the position of n. path names the field, such as rules[3].deny.
func (r *reader) addProblem(n *node, path, format string, args ...any) {
	r.problems = append(r.problems, Problem{
		Line:    n.pos.line,
		Column:  n.pos.column,
		Path:    path,
		Message: fmt.Sprintf(format, args...),
	})
}

// readDocument converts a parsed document to a constitution, with defaults for omitted fields. base is the constitution
// that it extends, or nil. The result is valid only if there are no problems.
func readDocument(root *node, base *Constitution) (*Constitution, Problems) {
	parser := &reader{}
	doc := defaultSettings()
	if !parser.checkVersion(root) {
		return nil, parser.problems // other problems could be mere artifacts of the version mismatch
	}

	known := []string{
		"version", "thresholds", "limits", "budget", "breaker", "disclose", "labels", "tools", "rules", "finders",
	}

	// The canonical form has no base and must not have "extends": replicated state cannot depend on this binary's
	// default rules.
	if base != nil {
		known = append(known, "extends")
	}

	fields := parser.asMapping(root, "", known...)
	if fields == nil {
		return nil, parser.problems
	}

	parser.readThresholds(fields.get("thresholds"), &doc.Thresholds)
	parser.readLimits(fields.get("limits"), &doc.Limits)
	parser.readBudget(fields.get("budget"), &doc.Budget)
	parser.readBreaker(fields.get("breaker"), &doc.Breaker)
	doc.Labels = parser.readLabels(fields.get("labels"))
	if base != nil {
		doc.Labels = mergeLabels(doc.Labels, base.Labels)
	}

	doc.Rules = parser.readRules(fields.get("rules"), effect.FederationLayer, doc.Labels)
	if base != nil {
		parser.checkAuditModeOverrides(fields.get("rules"), doc.Rules, base.Rules)
		doc.Rules = appendInheritedRules(doc.Rules, base.Rules)
	}

	// Inherited rules have the version of the document, as they do when its canonical form is read.
	doc.Version2 = parser.isVersion2
	for i := range doc.Rules {
		doc.Rules[i].Version2 = doc.Version2
	}

	// "disclose" selects the calls whose input must be sent to the region. A list, even an empty one, replaces the
	// default.
	if list := fields.get("disclose"); list != nil {
		doc.Disclose = parser.readDisclose(list, doc.Labels)
	}

	doc.Tools = parser.readTools(fields.get("tools"))
	doc.Finders = fields.readFinders()
	return &doc, parser.problems
}

// readFinders reads [Constitution.Finders], the parties whose reports of prompt injections make a matching call require
// approval. They are public keys rather than agent IDs, because a node cannot resolve another region's IDs without that
// region's ledger.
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

// checkVersion reports whether the document has the supported version, and records a problem if not.
func (r *reader) checkVersion(root *node) bool {
	m := &mapping{r, root, ""}
	version := int64(0)
	switch at := m.get("version"); {
	case root.kind != mapNode:
		return true // the caller reports that the document is not a mapping
	case at == nil:
		r.addProblem(root, "version", "is required: this binary supports versions 1 to %d", Version)
	default:
		m.readInt("version", &version, 0, math.MaxInt64)
		r.isVersion2 = version == 2
		if (version < 1 || version > Version) && len(r.problems) == 0 {
			r.addProblem(at, "version", "%d is not supported: this binary supports versions 1 to %d; "+
				"a newer version of bizra may be able to read it",
				version, Version)
		}
	}

	return len(r.problems) == 0
}

// readThresholds reads the optional "thresholds" section into t, which holds the defaults. The section sets the minimum
// scores of a proof, and the time windows that prevent replays.
func (r *reader) readThresholds(n *node, t *Thresholds) {
	m := r.asMapping(n, "thresholds", "ihsan_min", "snr_min", "fate_min", "timestamp_window_ms", "nonce_window_ms")
	if m == nil {
		return
	}

	m.readFloat("ihsan_min", &t.IhsanMin, 1)
	m.readFloat("snr_min", &t.SNRMin, 1)
	m.readFloat("fate_min", &t.FateMin, 1)

	// A rule stops a call by setting its FATE score to 0, which would still pass a minimum of 0.
	if t.FateMin == 0 {
		r.addProblem(m.get("fate_min"), "thresholds.fate_min", "must be greater than 0, or no rule could deny a call")
	}

	m.readInt("timestamp_window_ms", &t.TimestampWindowMillis, 1_000, TimestampWindowMillisMax)
	m.readInt("nonce_window_ms", &t.NonceWindowMillis, 1_000, 24*3_600_000)

	// A timestamp is accepted for one window on either side. With a shorter nonce window, a proof could be replayed
	// after its nonce is forgotten.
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

// readLimits reads the optional "limits" section into l, which holds the defaults. The section sets the agents' quotas
// and other limits of a region.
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

// reputationMax bounds the breaker's thresholds. It is below 0.83, the reputation of an agent without violations.
const reputationMax = 0.8

// readBreaker reads the optional "breaker" section into breaker, which holds the defaults. An agent's circuit breaker
// opens when its reputation falls below open_below, and closes when it has recovered to close_at.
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
