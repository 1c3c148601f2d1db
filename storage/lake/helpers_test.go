package lake

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/lake/table"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/histories"
	"github.com/bizra/bizra/test/kit/testregion"
)

var errDown = errors.New("the node is down")

// A source serves a region in memory. A test can make it fail or lie.
type source struct {
	audit.Source
	*testregion.Region
	t            testing.TB
	ledger       ledger.View
	certificates []wire.Certificate
	documents    map[string][]byte
	sessions     int
	onEntries    func(tile tlog.Tile, token string, data []byte) error // may be nil
	down         atomic.Bool
}

func newSource(t testing.TB, fed *fsmtest.Federation) *source {
	s := &source{Region: testregion.New(t, fed, "a"), t: t, documents: map[string][]byte{}}
	s.documents[fmt.Sprintf("%x", fed.Document.Digest())] = fed.Document.Canonical()
	return s
}

func oneRegion() *fsmtest.Federation {
	return fsmtest.New(1, 1, fsmtest.OpenRegistration, fsmtest.Lenient, fsmtest.Rules)
}

// grow adds n entries for each n, and a certificate after them.
func (s *source) grow(counts ...int) *source {
	for _, n := range counts {
		a := s.Fed.Agent(fmt.Sprint("agent-", s.sessions), s.Now)
		var proofs []*pci.Envelope
		for range n {
			s.sessions++
			proofs = append(proofs, a.Sign("session.open", map[string]any{"region": "a", "session": fmt.Sprint("s", s.sessions)}, ""))
		}
		s.Submit(proofs...)
		s.Now++
		s.certify()
	}
	return s
}

func (s *source) certify() {
	unsigned := s.Seal()
	note := s.Certify(unsigned)
	s.Apply(fsm.EncodeCertify(unsigned.Number, note))
	s.certificates, s.ledger = append(s.certificates, wire.Certificate{Size: unsigned.Size, Note: string(note)}), s.View().Ledger()
}

// adopt activates the next document. If the proof has another action than federation.adopt, more has its further
// data.
func (s *source) adopt(next *fsmtest.Federation, action string, more map[string]any) {
	s.t.Helper()
	data := next.Adopts()
	maps.Copy(data, more)
	proof := s.Fed.Operator("a", s.Now).Sign(action, data, "", func(d *pci.Draft) { d.Nonce = next.Document.Digest() })
	if r := s.Apply(fsm.EncodeAdopt(s.Now, proof.Canonical(), next.Document.Canonical())).Receipts[0]; !r.Accepted() {
		s.t.Fatal(r.Message())
	}
	s.Fed, s.documents[fmt.Sprintf("%x", next.Document.Digest())] = next, next.Document.Canonical()
}

// withNewKeys returns the next federation, in which the region has other keys.
func (s *source) withNewKeys(newGeneration bool) *fsmtest.Federation {
	log := fsmtest.Key(fmt.Sprint("log ", s.Document().Version))
	cosign := fsmtest.Key(fmt.Sprint("cosign ", s.Document().Version))
	next := s.Fed.Next(func(d *federation.Document) {
		if r := &d.Regions[0]; newGeneration {
			r.Generation, r.LogKey, r.CosignKey = d.Version, log.Public(), cosign.Public()
		} else {
			d.SetKeys(r, log.Public(), cosign.Public())
		}
	})

	next.LogKeys, next.Cosign = map[string]*pci.PrivateKey{"a": log}, map[string]*pci.PrivateKey{"a": cosign}
	return next
}

func (s *source) DocumentText(_ context.Context, digest string) ([]byte, error) {
	return s.documents[digest], nil
}

func (s *source) Checkpoint(context.Context) ([]byte, error) {
	if s.down.Load() {
		return nil, errDown
	}
	return []byte(s.certificates[len(s.certificates)-1].Note), nil
}

func (s *source) Certificates(_ context.Context, after int64, limit int) (*wire.Certificates, error) {
	var page wire.Certificates
	for _, c := range s.certificates {
		if c.Size > after && len(page.Certificates) < limit {
			page.Certificates = append(page.Certificates, c)
		}
	}
	return &page, nil
}

func (s *source) Tile(_ context.Context, tile tlog.Tile, token string) ([]byte, error) {
	data, err := s.ledger.Tile(tile)
	if err == nil && tile.L < 0 && s.onEntries != nil {
		err = s.onEntries(tile, token, data)
	}
	return data, err
}

func (s *source) name() table.Name { return table.Name{Namespace: s.Document().Name, Table: "a"} }

// config returns the configuration for a new lake.
func (s *source) config() Config {
	return Config{
		Lake:          check.Must(table.Open(s.t.Context(), s.t.TempDir(), nil)),
		Source:        s,
		Document:      s.Document(),
		commitEntries: 100,
	}
}

func wantExport(t testing.TB, cfg Config, entries, added int64) {
	t.Helper()
	if r, err := Export(t.Context(), cfg); err != nil || r.Entries != entries || r.New != added {
		t.Fatalf("export: %d entries, %d new, error %v; want %d and %d", r.Entries, r.New, err, entries, added)
	}
}

func wantValid(t testing.TB, cfg Config, name table.Name, entries int64) {
	t.Helper()
	if r, err := Verify(t.Context(), cfg, name); err != nil || r.Entries != entries {
		t.Fatalf("verify: %d entries, error %v; want %d", r.Entries, err, entries)
	}
}

func wantError(t testing.TB, err, kind error, says string) {
	t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), says) {
		t.Fatalf("got the error %v\nwant %q with the text %q", err, kind, says)
	}
}

// readTable returns a table's rows by index, and its properties.
func readTable(t testing.TB, cfg Config, name table.Name) ([]row, map[string]string) {
	tbl := check.Must(cfg.Lake.Load(t.Context(), name, Schema()))
	found := map[int64]row{}
	for batch, err := range tbl.Scan(t.Context()) {
		for i := range int(check.Must(batch, err).NumRows()) {
			r := row{}
			for c, column := range batch.Columns() {
				if v := valueAt(column, i); v != nil {
					r[batch.ColumnName(c)] = v
				}
			}
			found[r["idx"].(int64)] = r
		}
	}

	rows := make([]row, len(found))
	for index, r := range found {
		rows[index] = r
	}

	properties := maps.Clone(tbl.Properties())
	maps.DeleteFunc(properties, func(key, _ string) bool { return !strings.HasPrefix(key, "bizra.") })
	return rows, properties
}

// forgeLake returns a new lake with a table that has any rows and properties.
func forgeLake(t testing.TB, name table.Name, rows []row, properties map[string]string) *table.Lake {
	return forgeLakeWithSchema(t, name, Schema(), rows, properties)
}

func forgeLakeWithSchema(
	t testing.TB, name table.Name, schema *arrow.Schema, rows []row, properties map[string]string,
) *table.Lake {
	l := check.Must(table.Open(t.Context(), t.TempDir(), nil))
	b := array.NewRecordBuilder(memory.DefaultAllocator, schema)
	for _, r := range rows {
		for i, column := range b.Fields() {
			appendValue(column, r[schema.Field(i).Name])
		}
	}

	batch := func(yield func(arrow.RecordBatch, error) bool) { yield(b.NewRecordBatch(), nil) }
	if err := check.Must(l.Create(t.Context(), name, schema, nil)).Append(t.Context(), batch, properties); err != nil {
		t.Fatal(err)
	}
	return l
}

func TestExport_RejectsForgedHistories(t *testing.T) {
	for _, c := range histories.Table(t) {
		cfg := Config{Lake: check.Must(table.Open(t.Context(), t.TempDir(), nil)), Source: c, Document: c.Trusted}
		report, err := Export(t.Context(), cfg)

		refused := errors.Is(err, audit.ErrInvalid) && report.Entries == 0
		if c.Valid() && err != nil || !c.Valid() && !refused {
			t.Errorf("%s: exported %d entries (%v), want it valid: %t", c.Name, report.Entries, err, c.Valid())
		}
	}
}
