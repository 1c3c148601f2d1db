package lake

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/storage/lake/table"
	"github.com/bizra/bizra/test/kit/check"
)

// A forgery verifies changed copies of a valid table.
type forgery struct {
	*source
	trusted    *federation.Document
	rows       []row
	properties map[string]string
}

func newForgery(t testing.TB, s *source, trusted *federation.Document) *forgery {
	cfg := s.config()
	check.Must(Export(t.Context(), cfg))
	f := &forgery{source: s, trusted: trusted}
	f.rows, f.properties = readTable(t, cfg, s.name())
	return f
}

// changed returns the configuration for a copy whose rows are changed, and in another order.
func (f *forgery) changed(t *testing.T, change func([]row) []row) Config {
	var rows []row
	for _, r := range f.rows {
		rows = append(rows, maps.Clone(r))
	}
	rows = change(rows)
	slices.Reverse(rows)
	return Config{Lake: forgeLake(t, f.name(), rows, f.properties), Document: f.trusted}
}

func TestVerify_ChecksEveryColumn(t *testing.T) {
	s := newSource(t, oneRegion()).calls()
	f := newForgery(t, s, s.Document())
	wantValid(t, f.changed(t, slices.Clone), s.name(), int64(len(f.rows)))
	for _, field := range Schema().Fields() {
		values := []any{
			map[arrow.Type]any{arrow.INT64: int64(99), arrow.TIMESTAMP: arrow.Timestamp(1), arrow.FLOAT64: 0.125, arrow.STRING: "", arrow.LIST: []string{}}[field.Type.ID()],
		}
		index := max(0, slices.IndexFunc(f.rows, func(r row) bool { return r[field.Name] != nil }))
		if field.Nullable && f.rows[index][field.Name] != nil {
			values = append(values, nil)
		}

		says := map[string]string{"idx": "is missing", "entry": "has a modified entry"}[field.Name]
		if says == "" {
			says = "has a modified column " + field.Name + ":"
		}

		for _, value := range values {
			t.Run(fmt.Sprint(field.Name, value == nil), func(t *testing.T) {
				_, err := Verify(t.Context(), f.changed(t, func(rows []row) []row { rows[index][field.Name] = value; return rows }), s.name())
				wantError(t, err, ErrInvalid, fmt.Sprintf("row %d %s", index, says))
			})
		}
	}
}

func TestVerify_ChecksOnlyEntriesOfOtherFormat(t *testing.T) {
	s := newSource(t, oneRegion()).calls()
	f := newForgery(t, s, s.Document())
	f.properties[propertyFormat] = "2"

	renamed := Schema().Fields()
	renamed[2].Name = "actor"
	for name, fields := range map[string][]arrow.Field{"a renamed column": renamed, "other values": Schema().Fields()} {
		t.Run(name, func(t *testing.T) {
			configOf := func(rows []row) Config {
				forged := forgeLakeWithSchema(t, s.name(), arrow.NewSchema(fields, nil), rows, f.properties)
				return Config{Lake: forged, Source: s, Document: s.Document()}
			}
			f.rows[1]["tool"] = "derived in another way"

			report, err := Verify(t.Context(), configOf(f.rows), s.name())
			wantError(t, err, ErrOtherFormat, `"2"`)
			check.Equal(t, errors.Is(err, ErrInvalid), false)
			check.Equal(t, report.Entries, int64(len(f.rows)))

			_, err = Verify(t.Context(), configOf(f.rows[1:]), s.name())
			wantError(t, err, ErrInvalid, "row 0 is missing")

			_, err = Export(t.Context(), configOf(f.rows))
			wantError(t, err, ErrOtherFormat, "export to a new lake")
		})
	}
}

func TestVerify_DoesNotBlameTableForLaterDocument(t *testing.T) {
	s := newSource(t, oneRegion()).calls()
	f := newForgery(t, s, s.Document())
	f.properties[propertyFormat] = "2"
	f.properties[propertyDocuments] = strings.Replace(f.properties[propertyDocuments], `"constitution":{`, `"constitution":{"added":1,`, 1)

	_, err := Verify(t.Context(), f.changed(t, slices.Clone), s.name())
	check.Equal(t, strings.Contains(fmt.Sprint(err), "nothing was checked"), true)
	check.Equal(t, errors.Is(err, ErrInvalid) || errors.Is(err, ErrOtherFormat), false)
}

func TestVerify_RejectsUnreadableRowOutsideRoot(t *testing.T) {
	s := newSource(t, oneRegion()).calls()
	f := newForgery(t, s, s.Document())

	for _, index := range []int64{-1, 1, int64(len(f.rows))} {
		junk := maps.Clone(f.rows[1])
		junk["idx"], junk["entry"] = index, "{}"

		_, err := Verify(t.Context(), f.changed(t, func(rows []row) []row { return slices.Insert(rows, 0, junk) }), s.name())
		wantError(t, err, ErrInvalid, fmt.Sprint("row ", index))
	}
}

// TestRowOf_MatchesFormat fails if a change would make this release call the tables of the last one invalid.
func TestRowOf_MatchesFormat(t *testing.T) {
	golden := map[string]string{"1": "e4f0ff869c93b143"}

	s := newSource(t, oneRegion()).calls()
	sum := sha256.New()
	fmt.Fprintln(sum, Schema())
	for _, derived := range newForgery(t, s, s.Document()).rows {
		delete(derived, "entry")
		fmt.Fprintln(sum, derived)
	}

	if got := fmt.Sprintf("%.8x", sum.Sum(nil)); got != golden[Format] {
		t.Errorf("the columns have changed: raise Format, and add it here with %q", got)
	}
}

func TestVerify_NamesFirstDifferingRow(t *testing.T) {
	s := newSource(t, oneRegion()).grow(270)
	f := newForgery(t, s, s.Document())
	edit := func(rows []row, index int, old, with string) []row { // the columns match the changed entry
		text := strings.Replace(rows[index]["entry"].(string), old, with, 1)
		rows[index] = rowOf(check.Must(entry.Parse([]byte(text))), text)
		return rows
	}

	later := func(rows []row, index int) []row { return edit(rows, index, `000,"v":1}`, `001,"v":1}`) }
	for name, c := range map[string]struct {
		change          func([]row) []row
		offline, online string
	}{
		"dropped":      {func(r []row) []row { return slices.Delete(r, 7, 9) }, "row 7 is missing", ""},
		"dropped last": {func(r []row) []row { return r[:270] }, "row 270 is missing", ""},
		"repeated":     {func(r []row) []row { return append(r, r[260], r[9]) }, "row 9 is duplicated", ""},
		"added": {
			func(r []row) []row { return edit(append(r, r[270]), 271, `"index":270`, `"index":271`) },
			"row 271 was added", "",
		},
		"added before": {
			func(r []row) []row { r = append(r, maps.Clone(r[3])); r[271]["idx"] = int64(-1); return r },
			"row -1 was added", "",
		},
		"swapped": {
			func(r []row) []row { r[5]["idx"], r[8]["idx"] = int64(8), int64(5); return r }, "row 5 was renumbered",
			"row 5 ",
		},
		"two columns": {
			func(r []row) []row { r[200]["agent"], r[30]["claimed_snr"] = "x", 0.5; return r },
			"row 30 has a modified column claimed_snr", "",
		},
		"signed part": {
			func(r []row) []row { return edit(r, 258, `"agent-0"`, `"agent-1"`) },
			"row 258 has a modified entry: its proof has an invalid signature", "row 258 has a modified entry",
		},
		"time": {
			func(r []row) []row { return later(r, 258) }, "cannot be identified", "row 258 has a modified entry",
		},
		"time, hidden": {
			func(r []row) []row { return slices.Delete(later(r, 4), 9, 10) },
			"row 9 is missing. To rule out changes to earlier entries", "row 4 has a modified entry",
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := f.changed(t, c.change)
			_, err := Verify(t.Context(), cfg, s.name())
			wantError(t, err, ErrInvalid, c.offline)
			cfg.Source = s
			if c.online == "" {
				c.online = c.offline
			}
			_, err = Verify(t.Context(), cfg, s.name())
			wantError(t, err, ErrInvalid, c.online)
		})
	}
}

func TestVerify_ChecksProperties(t *testing.T) {
	s := newSource(t, oneRegion()).grow(3)
	first := s.Document()
	s.adopt(s.withNewKeys(false), action.FederationAdopt, nil)
	f := newForgery(t, s.grow(3), first)
	other := newForgery(t, newSource(t, fsmtest.NewSeeded("other", 1, 1, fsmtest.OpenRegistration)).grow(7), nil)
	documents := strings.SplitAfter(f.properties[propertyDocuments], "\n")
	for name, c := range map[string]struct {
		set  map[string]string
		says string
	}{
		"size":           {map[string]string{propertySize: "7"}, "does not match the table's name"},
		"size 0":         {map[string]string{propertySize: "0"}, "no certificate"},
		"origin":         {map[string]string{propertyOrigin: "x/a"}, "does not match the table's name"},
		"no certificate": {map[string]string{propertyCertificate: ""}, propertyCertificate},
		"other certificate": {
			map[string]string{propertyCertificate: other.properties[propertyCertificate]},
			propertyCertificate,
		},
		"no documents":  {map[string]string{propertyDocuments: ""}, "no federation document"},
		"last document": {map[string]string{propertyDocuments: documents[1]}, "never active"},
		"unsigned document": {
			map[string]string{
				propertyDocuments: documents[0] + `{"document":` + string(s.Document().Canonical()) + "}\n",
			},
			"no operator has signed",
		},
		"other keys": {other.properties, "version 1 in the history differs"},
	} {
		t.Run(name, func(t *testing.T) {
			properties := maps.Clone(f.properties)
			maps.Copy(properties, c.set)
			_, err := Verify(t.Context(), Config{Lake: forgeLake(t, s.name(), f.rows, properties), Document: first}, s.name())
			wantError(t, err, ErrInvalid, c.says)
		})
	}

	renamed := table.Name{Namespace: first.Name, Table: "b"}
	_, err := Verify(t.Context(), Config{Lake: forgeLake(t, renamed, f.rows, f.properties), Document: first}, renamed)
	wantError(t, err, ErrInvalid, "does not match the table's name")
}

// FuzzProperties checks that no properties pass with another tree than one that the region has certified.
func FuzzProperties(f *testing.F) {
	s := newSource(f, oneRegion()).grow(1)
	first := s.Document()
	s.adopt(s.withNewKeys(false), action.FederationAdopt, nil)
	p := newForgery(f, s.grow(1), first).properties
	want := check.Must(parseSigned([]byte(p[propertyCertificate])))
	f.Add(p[propertyCertificate], p[propertyDocuments])
	f.Fuzz(func(t *testing.T, certificate, documents string) {
		p := maps.Clone(p)
		p[propertyCertificate], p[propertyDocuments] = certificate, documents
		if has, c, err := readProperties(s.name(), p, first); err == nil && c.vouched() == nil && has.tree() != want.tree() {
			t.Fatalf("the tree %v passes, but the region attested %v", has.tree(), want.tree())
		}
	})
}

func TestVerify_ChecksMetadataThatEnginesRead(t *testing.T) {
	s := newSource(t, oneRegion()).grow(3)
	cfg := s.config()
	dir := check.Must(Export(t.Context(), cfg)).Location + "/metadata/"
	check.Must(0, os.WriteFile(dir+"version-hint.text", []byte("1"), 0o600))
	if _, err := Verify(t.Context(), cfg, s.name()); err == nil || !strings.Contains(err.Error(), "version-hint.text") {
		t.Errorf("a hint at the empty version: %v, want an error that names the hint", err)
	}
	check.Must(0, os.WriteFile(dir+"v2.metadata.json", []byte(strings.Replace(string(check.Must(os.ReadFile(dir+"v2.metadata.json"))), `"day"`, `"hour"`, 1)), 0o600))
	_, err := Verify(t.Context(), cfg, s.name())
	wantError(t, err, ErrInvalid, "partitioning")
}
