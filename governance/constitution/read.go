package constitution

import (
	"bytes"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/pci"
)

// Parse parses a constitution from YAML or JSON. Any error is of type [Problems].
func Parse(data []byte) (*Constitution, error) {
	c, problems := parse(data)
	if err := problems.orNil(); err != nil {
		return nil, err
	}
	return c, nil
}

func parse(data []byte) (*Constitution, Problems) {
	root, problems := parseTree(data)
	if len(problems) > 0 {
		return nil, problems
	}

	r := &reader{}
	base := r.extended(root)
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
			r.fault(r.mapping(root, "").get("extends"), "extends",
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

// parseTree parses YAML or JSON.
func parseTree(data []byte) (*node, Problems) {
	root, problems := parseYAML(data)
	if len(problems) == 0 {
		return root, nil
	}

	// JSON is YAML except for characters that it writes as two escapes.
	v, err := pci.Parse(data, pci.Limits{BytesMax: DocumentBytesMax, DepthMax: depthMax})
	if err != nil {
		return nil, problems
	}
	return valueNode(v), nil
}

// checkCanonical returns a problem unless a document came in the form in which this program writes it.
func checkCanonical(written []byte, given pci.Value) Problems {
	if bytes.Equal(written, given.AppendCanonical(nil)) {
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

	c, problems := readDocument(valueNode(v), nil)
	if len(problems) == 0 {
		problems = checkCanonical(c.Canonical(), v)
	}

	if err := problems.orNil(); err != nil {
		return nil, err
	}
	return c, nil
}

type reader struct {
	problems Problems
	lines    [][]rune // of the text, while YAML is read
}

func (r *reader) fault(n *node, path, format string, args ...any) {
	r.problems = append(r.problems, Problem{
		Line:    n.at.line,
		Column:  n.at.column,
		Path:    path,
		Message: fmt.Sprintf(format, args...),
	})
}

// readDocument reads a document. base is the constitution that it extends, or nil.
func readDocument(root *node, base *Constitution) (*Constitution, Problems) {
	parser := &reader{}
	doc := withDefaults()
	if !parser.knowsVersion(root) {
		return nil, parser.problems // further faults may only come from the other version
	}

	known := []string{
		"version", "thresholds", "limits", "budget", "breaker", "disclose", "labels", "tools", "rules", "finders",
	}
	if base != nil {
		known = append(known, "extends")
	}

	m := parser.mapping(root, "", known...)
	if m == nil {
		return nil, parser.problems
	}

	parser.readThresholds(m.get("thresholds"), &doc.Thresholds)
	parser.readLimits(m.get("limits"), &doc.Limits)
	parser.readBudget(m.get("budget"), &doc.Budget)
	parser.readBreaker(m.get("breaker"), &doc.Breaker)
	doc.Labels = parser.readLabels(m.get("labels"))
	if base != nil {
		doc.Labels = addLabels(doc.Labels, base.Labels)
	}

	doc.Rules = parser.readRules(m.get("rules"), effect.FederationLayer, doc.Labels)
	if base != nil {
		parser.checkTrials(m.get("rules"), doc.Rules, base.Rules)
		doc.Rules = addRules(doc.Rules, base.Rules)
	}

	if list := m.get("disclose"); list != nil {
		doc.Disclose = parser.readDisclose(list, doc.Labels)
	}

	doc.Tools = parser.readTools(m.get("tools"))
	doc.Finders = m.finders()
	return &doc, parser.problems
}

// finders reads keys and not ids, because a node without another region's ledger cannot check that region's ids.
func (m *mapping) finders() []string {
	keys := m.texts("finders", FindersMax, PatternBytesMax)
	for _, key := range keys {
		var public [32]byte
		if !pci.DecodeHex(public[:], key) {
			m.r.fault(m.get("finders"), "finders", "must be public keys (64 lowercase hexadecimal digits), not %q: "+
				"run `bizra keygen --public FILE` to print one", key)
		}
	}
	return keys
}

func (r *reader) knowsVersion(root *node) bool {
	m := &mapping{r, root, ""}
	version := int64(0)
	switch at := m.get("version"); {
	case root.kind != mapNode:
		return true // the caller reports it
	case at == nil:
		r.fault(root, "version", "is required: this binary supports version %d", Version)
	default:
		m.int("version", &version, 0, math.MaxInt64)
		if version != Version && len(r.problems) == 0 {
			r.fault(at, "version", "%d is not supported: this binary supports version %d; "+
				"a newer version of bizra may be able to read it",
				version, Version)
		}
	}

	return len(r.problems) == 0
}

func (r *reader) readThresholds(n *node, t *Thresholds) {
	m := r.mapping(n, "thresholds", "ihsan_min", "snr_min", "fate_min", "timestamp_window_ms", "nonce_window_ms")
	if m == nil {
		return
	}

	m.float("ihsan_min", &t.IhsanMin, 1)
	m.float("snr_min", &t.SNRMin, 1)
	m.float("fate_min", &t.FateMin, 1)
	if t.FateMin == 0 {
		r.fault(m.get("fate_min"), "thresholds.fate_min", "must be greater than 0, or no rule could deny a call")
	}

	m.int("timestamp_window_ms", &t.TimestampWindowMillis, 1_000, TimestampWindowMillisMax)
	m.int("nonce_window_ms", &t.NonceWindowMillis, 1_000, 24*3_600_000)

	// Otherwise a proof could be replayed after its nonce is forgotten, while its timestamp is still valid.
	if t.NonceWindowMillis <= 2*t.TimestampWindowMillis {
		at := m.get("nonce_window_ms")
		if at == nil {
			at = m.get("timestamp_window_ms")
		}
		r.fault(at, "thresholds.nonce_window_ms",
			"%d is too short: must be more than twice timestamp_window_ms (at least %d)",
			t.NonceWindowMillis, 2*t.TimestampWindowMillis+1)
	}
}

func (r *reader) readLimits(n *node, l *Limits) {
	m := r.mapping(n, "limits", "proofs_per_minute", "proofs_per_day", "bytes_per_minute", "bytes_per_day",
		"refusals_per_minute", "state_mismatches_per_minute", "open_registration", "history_days", "memories_per_owner",
		"checkpoint_gap_ms")
	if m == nil {
		return
	}

	m.int("proofs_per_minute", &l.ProofsPerMinute, 1, quotaProofsMax)
	m.int("proofs_per_day", &l.ProofsPerDay, 1, quotaProofsMax)
	m.int("bytes_per_minute", &l.BytesPerMinute, 1, quotaBytesMax)
	m.int("bytes_per_day", &l.BytesPerDay, 1, quotaBytesMax)
	m.int("refusals_per_minute", &l.RefusalsPerMinute, 1, countMax)
	m.int("state_mismatches_per_minute", &l.StateMismatchesPerMinute, 1, countMax)
	m.bool("open_registration", &l.OpenRegistration)
	m.int("history_days", &l.HistoryDays, historyDaysMin, historyDaysMax)
	m.int("memories_per_owner", &l.MemoriesPerOwner, 1, quotaProofsMax)
	m.int("checkpoint_gap_ms", &l.CheckpointGapMillis, CheckpointGapMillisMin, checkpointGapMillisMax)
}

// reputationMax is less than 0.83, the reputation of an agent without violations.
const reputationMax = 0.8

func (r *reader) readBreaker(n *node, breaker *reputation.Breaker) {
	m := r.mapping(n, "breaker", "open_below", "close_at")
	if m == nil {
		return
	}

	m.float("open_below", &breaker.OpenBelow, reputationMax)
	m.float("close_at", &breaker.CloseAt, reputationMax)
	if len(r.problems) == 0 && breaker.CloseAt <= breaker.OpenBelow {
		r.fault(n, "breaker.close_at", "is %v, but must be greater than open_below (%v)",
			breaker.CloseAt, breaker.OpenBelow)
	}
}

// mapping is a mapping that is being read.
type mapping struct {
	r    *reader
	n    *node
	path string
}

// mapping checks that a node is a mapping. If known names are given, it reports other fields. It returns nil if the
// node is absent or not a mapping.
func (r *reader) mapping(n *node, path string, known ...string) *mapping {
	if n == nil {
		return nil
	}

	m := &mapping{r, n, path}
	switch {
	case n.kind != mapNode && len(known) == 0:
		r.fault(n, path, "must be a mapping, not %s", n.what())
		return nil
	case n.kind != mapNode:
		r.fault(n, path, "must be a mapping with the fields %s, not %s", strings.Join(known, ", "), n.what())
		return nil
	case len(known) == 0:
		return m
	}

	for _, name := range n.names {
		if !slices.Contains(known, name.text) {
			r.fault(name, m.field(shortened(name.text)), "unknown field: valid fields are %s",
				strings.Join(known, ", "))
		}
	}

	return m
}

func (r *reader) sequence(n *node, path string, countMax int) []*node {
	if n == nil {
		return nil
	}
	if n.kind != listNode {
		r.fault(n, path, "must be a sequence, not %s", n.what())
		return nil
	}
	if len(n.values) > countMax {
		r.fault(n.values[countMax], path, "has %d elements, but the limit is %d", len(n.values), countMax)
		return nil
	}
	return n.values
}

func (m *mapping) field(name string) string {
	if m.path == "" {
		return name
	}
	return m.path + "." + name
}

func (m *mapping) get(name string) *node {
	for i, n := range m.n.names {
		if n.text == name {
			return m.n.values[i]
		}
	}
	return nil
}

// required reports missing fields and returns the first of the named ones.
func (m *mapping) required(names ...string) (first *node) {
	for _, name := range names {
		if m.get(name) == nil {
			m.r.fault(m.n, m.field(name), "is required")
		}
	}
	return m.get(names[0])
}

func (m *mapping) text(name string, to *string, bytesMax int) {
	if n := m.get(name); n != nil {
		m.r.text(n, m.field(name), to, bytesMax)
	}
}

func (r *reader) text(n *node, path string, to *string, bytesMax int) {
	switch {
	case n.kind == mapNode || n.kind == listNode:
		r.fault(n, path, "must be a string, not %s", n.what())
	case trimmed(n.text) == "":
		r.fault(n, path, "is empty")
	case len(n.text) > bytesMax:
		r.fault(n, path, "is %d bytes, but the limit is %d", len(n.text), bytesMax)
	default:
		*to = n.text
	}
}

// trimmed removes ASCII white space at both ends. Unicode white space could change with a Go release.
func trimmed(text string) string { return strings.Trim(text, " \t\n\v\f\r") }

// texts reads a text or a list of distinct texts. It sorts them, because their order has no meaning.
func (m *mapping) texts(name string, countMax, bytesMax int) []string {
	n := m.get(name)
	if n == nil {
		return nil
	}
	if n.kind != listNode {
		var one string
		m.text(name, &one, bytesMax)
		if one == "" {
			return nil
		}
		return []string{one}
	}

	if len(n.values) == 0 {
		m.r.fault(n, m.field(name), "is empty: add a value, or omit the field")
	}

	texts := make([]string, 0, len(n.values))
	seen := map[string]bool{}
	for i, v := range m.r.sequence(n, m.field(name), countMax) {
		path := fmt.Sprintf("%s[%d]", m.field(name), i)
		var one string
		m.r.text(v, path, &one, bytesMax)
		if seen[one] {
			m.r.fault(v, path, "is listed twice")
		}
		seen[one] = true
		texts = append(texts, one)
	}

	slices.Sort(texts)
	return texts
}

func (m *mapping) int(name string, to *int64, low, high int64) {
	n := m.get(name)
	if n == nil {
		return
	}

	v, err := strconv.ParseInt(strings.ReplaceAll(n.text, "_", ""), 10, 64)
	if n.kind != scalarNode || err != nil {
		m.r.fault(n, m.field(name), "must be an integer, not %s", n.what())
		return
	}
	if v < low || v > high {
		m.r.fault(n, m.field(name), "is %d, but must be from %d to %d", v, low, high)
		return
	}
	*to = v
}

var floatPattern = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?([eE][-+]?[0-9]+)?$`)

// float reads a number that is not negative.
func (m *mapping) float(name string, to *float64, high float64) {
	n := m.get(name)
	if n == nil {
		return
	}

	v, err := strconv.ParseFloat(n.text, 64)
	if n.kind != scalarNode || err != nil || !floatPattern.MatchString(n.text) {
		m.r.fault(n, m.field(name), "must be a number, not %s", n.what())
		return
	}
	if !(v >= 0 && v <= high) {
		m.r.fault(n, m.field(name), "is %s, but must be from 0 to %v", n.text, high)
		return
	}
	*to = v + 0 // turns -0 into 0, because -0 has another canonical form
}

// set reads a flag that can only be true.
func (m *mapping) set(name string, to *bool) {
	n := m.get(name)
	if n == nil {
		return
	}
	*to = n.kind == scalarNode && n.text == "true"
	if !*to {
		m.r.fault(n, m.field(name), "must be true, not %s: omit the field to match both", n.what())
	}
}

func (m *mapping) bool(name string, to *bool) {
	n := m.get(name)
	if n == nil {
		return
	}

	isBool := n.text == "true" || n.text == "false"
	if n.kind != scalarNode || !isBool {
		m.r.fault(n, m.field(name), "must be true or false, not %s", n.what())
		return
	}
	*to = n.text == "true"
}
