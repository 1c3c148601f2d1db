package audit_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/histories"
	"github.com/bizra/bizra/test/kit/testregion"
)

// fakeNode is a region with a node that serves its ledger. A test can make the node dishonest.
type fakeNode struct {
	region *testregion.Region
	ledger ledger.View
	certs  []wire.Certificate
	latest []byte
	docs   map[string][]byte

	alterTile     func(t tlog.Tile, data []byte) []byte // changes a tile; nil: no change
	bundlesServed int                                   // number of bundles served
	failAt        int                                   // fail after this many bundles; 0: never
}

var errInterrupted = errors.New("interrupted")

func (s *fakeNode) Federation(context.Context) (*wire.Federation, error) {
	return &wire.Federation{Federation: s.region.Document().Name, Region: s.region.Name}, nil
}

func (s *fakeNode) DocumentText(_ context.Context, digest string) ([]byte, error) {
	if text, ok := s.docs[digest]; ok {
		return text, nil
	}
	return nil, wire.ErrNotFound
}

func (s *fakeNode) Checkpoint(context.Context) ([]byte, error) {
	if s.latest == nil {
		return nil, wire.ErrNotFound
	}
	return s.latest, nil
}

func (s *fakeNode) Certificates(_ context.Context, after int64, limit int) (*wire.Certificates, error) {
	page := &wire.Certificates{}
	for i, c := range s.certs {
		if c.Size > after && len(page.Certificates) == limit {
			page.Next = &s.certs[i-1].Size
			break
		}
		if c.Size > after {
			page.Certificates = append(page.Certificates, c)
		}
	}

	return page, nil
}

func (s *fakeNode) Tile(ctx context.Context, t tlog.Tile, token string) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if t.L == -1 {
		if token != "token" {
			return nil, &wire.Problem{Status: 401}
		}
		s.bundlesServed++
		if s.bundlesServed == s.failAt {
			return nil, errInterrupted
		}
	}

	data, err := s.ledger.Tile(t)
	if err == nil && s.alterTile != nil {
		data = s.alterTile(t, slices.Clone(data))
	}
	return data, err
}

func hexDigest(d *federation.Document) string { return fmt.Sprintf("%x", d.Digest()) }

// newFakeNode returns a region of four with a ledger of a few thousand entries. Certificates cover all but the last
// ones, in steps of some hundred entries.
func newFakeNode(t *testing.T, sessions int, change ...func(*federation.Document)) *fakeNode {
	t.Helper()
	r := testregion.New(t, fsmtest.New(4, 1, append([]func(*federation.Document){fsmtest.OpenRegistration}, change...)...), "a")
	s := &fakeNode{region: r, docs: map[string][]byte{hexDigest(r.Document()): r.Document().Canonical()}}
	s.grow(t, "s", sessions)
	return s
}

// perCertificate is the number of sessions that are opened in one batch between two certificates.
const perCertificate = 300

func (s *fakeNode) grow(t *testing.T, label string, sessions int) {
	t.Helper()
	a := s.region.Fed.Agent("alice-"+label, s.region.Now)
	for n := 0; n < sessions; {
		var proofs []*pci.Envelope
		for ; n < sessions && len(proofs) < perCertificate; n++ {
			proofs = append(proofs, a.Sign("session.open", map[string]any{"region": "a", "session": fmt.Sprint(label, n)}, ""))
		}

		for _, rec := range s.region.Submit(proofs...) {
			if !rec.Accepted() {
				t.Fatalf("grow the ledger: a proof was denied: %v", rec.Message())
			}
		}

		if n < sessions { // the last entries have no certificate yet
			s.certify(t, s.region.Seal())
		}
	}

	s.ledger = s.region.View().Ledger()
}

func (s *fakeNode) certify(t *testing.T, unsigned *entry.UnsignedCheckpoint) {
	t.Helper()
	note := s.region.Certify(unsigned)
	if res := s.region.Apply(fsm.EncodeCertify(unsigned.Number, note)); !res.Attested.Accepted() {
		t.Fatalf("record a certificate: got %+v, want it accepted", res.Attested)
	}
	s.latest = note
	s.certs = append(s.certs, wire.Certificate{Size: unsigned.Size, Note: string(note)})
	s.ledger = s.region.View().Ledger()
}

// clone returns a node that can be made dishonest without affecting s. Both share the region, which must not grow.
func (s *fakeNode) clone() *fakeNode {
	cloned := *s
	cloned.certs = slices.Clone(s.certs)
	cloned.docs = maps.Clone(s.docs)
	return &cloned
}

func (s *fakeNode) config(st store.Store) audit.Config {
	return audit.Config{Source: s, Store: st, Document: s.region.Document(), Token: "token"}
}

// wantInvalid runs an audit that must fail with this text.
func (s *fakeNode) wantInvalid(t *testing.T, st store.Store, says string, change ...func(*audit.Config)) audit.Report {
	t.Helper()
	cfg := s.config(st)
	for _, f := range change {
		f(&cfg)
	}
	report, err := audit.Run(t.Context(), cfg)
	check.ErrorIs(t, err, audit.ErrInvalid)
	checkErrorContains(t, err, says)
	return report
}

func openPebble(t *testing.T, dir string) *pebblestore.Store {
	t.Helper()
	st, err := pebblestore.Open(dir, pebblestore.Options{Series: fsm.Series()})
	if err != nil {
		t.Fatal(err)
	}
	return st
}

// TestAudit_ResumesAfterInterruption audits a ledger of several thousand entries and interrupts the audit every few
// hundred. Then it audits new entries, and then again without any.
func TestAudit_ResumesAfterInterruption(t *testing.T) {
	s := newFakeNode(t, check.ByTier(1500, 4000))
	dir := filepath.Join(t.TempDir(), "audit")
	total := s.certs[len(s.certs)-1].Size
	size, _ := s.ledger.Size()
	if want := int64(check.ByTier(1000, 3000)); total < want {
		t.Fatalf("%d entries are attested, want at least %d", total, want)
	}
	if size <= total {
		t.Fatalf("the ledger has %d entries, want more than the %d attested ones", size, total)
	}

	runs, certificates := 0, int64(0)
	var last int64
	run := func(failAt int) (audit.Report, error) {
		t.Helper()
		st := openPebble(t, dir)
		s.bundlesServed, s.failAt = 0, failAt
		cfg := s.config(st)
		cfg.Progress = func(done, of int64) {
			if done < last {
				t.Errorf("progress went back from %d to %d", last, done)
			}
			if done > of {
				t.Errorf("progress is %d of only %d", done, of)
			}
			check.Equal(t, of, s.certs[len(s.certs)-1].Size)
			last = done
		}

		report, err := audit.Run(t.Context(), cfg)
		if err := st.Close(); err != nil {
			t.Fatal(err)
		}

		runs++
		certificates += report.Certificates
		return report, err
	}

	for {
		before := last
		report, err := run(3)
		if err == nil {
			check.Equal(t, report.Entries, total)
			if report.Attested == nil {
				t.Fatal("the finished audit has no certificate")
			}
			check.Equal(t, report.Attested.Checkpoint.Size, total)
			check.Equal(t, len(report.Attested.Cosigners), 2)
			break
		}

		check.ErrorIs(t, err, errInterrupted)
		if report.Resumed != before {
			t.Fatalf("run %d resumed at %d, want %d", runs, report.Resumed, before)
		}
		if report.Entries <= before {
			t.Fatalf("run %d ended at %d entries, want more than %d", runs, report.Entries, before)
		}
	}

	if want := check.ByTier(3, 5); runs < want {
		t.Errorf("the audit took %d runs, want at least %d", runs, want)
	}
	check.Equal(t, certificates, int64(len(s.certs)))

	s.certify(t, s.region.Seal())
	s.grow(t, "more", 700)
	report, err := run(0)
	check.NoError(t, err)
	check.Equal(t, report.Resumed, total)
	check.Equal(t, report.Entries, s.certs[len(s.certs)-1].Size)

	report, err = run(0)
	check.NoError(t, err)
	check.Equal(t, report.Resumed, report.Entries)
	check.Equal(t, report.Certificates, 1)
	check.Equal(t, s.bundlesServed, 0)
}

func TestAudit_StopsWhenCanceled(t *testing.T) {
	s := newFakeNode(t, 1000)
	ctx, cancel := context.WithCancel(t.Context())
	cfg := s.config(store.NewMemory())
	cfg.Progress = func(done, _ int64) {
		if done > 300 {
			cancel()
		}
	}
	_, err := audit.Run(ctx, cfg)
	check.ErrorIs(t, err, context.Canceled)
	checkErrorIsNot(t, err, audit.ErrInvalid)
}

// resignCertificate makes all regions sign a changed checkpoint, which no single region could do.
func (s *fakeNode) resignCertificate(t *testing.T, number int, change func(*checkpoint.Checkpoint)) {
	t.Helper()
	body, err := checkpoint.UnverifiedBody([]byte(s.certs[number].Note))
	if err != nil {
		t.Fatal(err)
	}

	c, err := checkpoint.ParseBody(body)
	if err != nil {
		t.Fatal(err)
	}

	change(c)
	note := testregion.Certify(t, s.region.Fed, c)
	s.certs[number].Note = string(note)
	if number == len(s.certs)-1 {
		s.latest = note
	}
}

// forgeEntry replaces an entry with all hashes and certificates that depend on it, as if all regions lied.
func (s *fakeNode) forgeEntry(t *testing.T, index int64, change func(entry string) string) {
	t.Helper()
	total := s.certs[len(s.certs)-1].Size
	st := store.NewMemory()
	log, err := ledger.Open(st)
	if err != nil {
		t.Fatal(err)
	}

	txn := store.NewTxn(st)
	changed := false
	for i := range total {
		data, err := s.ledger.Entry(i)
		if err != nil {
			t.Fatal(err)
		}
		if i == index {
			forged := change(string(data))
			changed = forged != string(data)
			data = []byte(forged)
		}

		if _, err := log.Append(txn, data); err != nil {
			t.Fatal(err)
		}
	}

	if !changed {
		t.Fatal("nothing was forged")
	}
	if err := st.Commit(txn.Writes()); err != nil {
		t.Fatal(err)
	}

	s.ledger = ledger.View{Reader: st}
	for i := range s.certs {
		s.resignCertificate(t, i, func(c *checkpoint.Checkpoint) {
			root, err := s.ledger.Root(c.Size)
			if err != nil {
				t.Fatal(err)
			}
			c.Root = root
		})
	}
}

// TestAudit_NamesTamperedPart changes one thing at a time. The audit must name it.
func TestAudit_NamesTamperedPart(t *testing.T) {
	honest := newFakeNode(t, 700)
	if len(honest.certs) != 2 {
		t.Fatalf("%d certificates", len(honest.certs))
	}
	if _, err := audit.Run(t.Context(), honest.config(store.NewMemory())); err != nil {
		t.Fatalf("an honest ledger: %v", err)
	}

	flip := func(at int) func([]byte) []byte {
		return func(b []byte) []byte { b[at] ^= 1; return b }
	}
	only := func(path string, change func([]byte) []byte) func(tlog.Tile, []byte) []byte {
		return func(t tlog.Tile, data []byte) []byte {
			if strings.HasPrefix(torchwood.TilePath(t), path) {
				return change(data)
			}
			return data
		}
	}

	for name, c := range map[string]struct {
		tamper func(*testing.T, *fakeNode)
		says   string
	}{
		"a hash in a tile": {func(_ *testing.T, s *fakeNode) { s.alterTile = only("tile/0/001", flip(5*32)) }, "tile/0/001"},
		"a tile too short": {func(_ *testing.T, s *fakeNode) {
			s.alterTile = only("tile/0/000", func(b []byte) []byte { return b[:len(b)-1] })
		}, "tile/0/000: got 8191 bytes"},
		"an entry in a tile": {
			func(_ *testing.T, s *fakeNode) { s.alterTile = only("tile/entries/001", flip(2)) }, "entry 256: hash does not match",
		},
		"entries after the end": {func(_ *testing.T, s *fakeNode) {
			s.alterTile = only("tile/entries/000", func(b []byte) []byte { return append(b, 0, 1, 'x') })
		}, "tile/entries/000: 3 trailing bytes"},
		"an entry left out": {func(_ *testing.T, s *fakeNode) {
			s.alterTile = only("tile/entries/001", func(b []byte) []byte {
				_, rest, _ := torchwood.ReadTileEntry(b)
				return rest
			})
		}, "entries, expected"},
		"an outcome, attested": {func(t *testing.T, s *fakeNode) {
			s.forgeEntry(t, 400, func(e string) string {
				return strings.Replace(e, `"state":"init"`, `"state":"active"`, 1)
			})
		}, "entry 400: recorded"},
		"a time, attested": {func(t *testing.T, s *fakeNode) {
			s.forgeEntry(t, 400, func(e string) string {
				return strings.Replace(e, fmt.Sprint(testregion.GenesisMillis), fmt.Sprint(testregion.GenesisMillis-1), 1)
			})
		}, "entry 400"},
		"a payload, attested": {func(t *testing.T, s *fakeNode) {
			s.forgeEntry(t, 300, func(e string) string {
				return strings.Replace(e, `"session":"s299"`, `"session":"other"`, 1)
			})
		}, "entry 300: invalid proof signature"},
		"an invalid entry, attested": {
			func(t *testing.T, s *fakeNode) { s.forgeEntry(t, 500, func(string) string { return "{}" }) }, "entry 500",
		},
		"an invalid genesis entry, attested": {func(t *testing.T, s *fakeNode) {
			s.forgeEntry(t, 0, func(e string) string {
				return strings.Replace(e, hexDigest(s.region.Document()), strings.Repeat("zz", 32), 1)
			})
		}, "entry 0"},
		"a genesis entry with another document": {func(t *testing.T, s *fakeNode) {
			s.forgeEntry(t, 0, func(e string) string {
				return strings.Replace(e, hexDigest(s.region.Document()), strings.Repeat("ab", 32), 1)
			})
			s.docs[strings.Repeat("ab", 32)] = []byte("{}")
		}, "wrong content"},
		"a state, attested": {
			func(t *testing.T, s *fakeNode) {
				s.resignCertificate(t, 0, func(c *checkpoint.Checkpoint) { c.State[0]++ })
			},
			"certificate for 301 entries does not match the entries",
		},
		"a log time, attested": {
			func(t *testing.T, s *fakeNode) {
				s.resignCertificate(t, 1, func(c *checkpoint.Checkpoint) { c.TimeMillis++ })
			},
			"certificate for 601 entries does not match",
		},
		"a root, attested": {
			func(t *testing.T, s *fakeNode) {
				s.resignCertificate(t, 0, func(c *checkpoint.Checkpoint) { c.Root[0]++ })
			},
			"certificate for 301 entries",
		},
		"a signature of an early certificate": {func(_ *testing.T, s *fakeNode) {
			s.certs[0].Note = strings.Replace(s.certs[0].Note, "— test/b", "— test/x", 1)
		}, "certificate for 301 entries"},
		"an early certificate for another size": {
			func(_ *testing.T, s *fakeNode) { s.certs[0].Size-- }, "certificate for 300 entries",
		},
		"certificates out of order": {func(_ *testing.T, s *fakeNode) {
			s.certs = []wire.Certificate{{Size: 301, Note: s.certs[0].Note}, {Size: 301, Note: s.certs[0].Note}}
		}, "after size 301"},
		"a cosignature of the latest certificate": {func(_ *testing.T, s *fakeNode) {
			s.latest = []byte(strings.Replace(string(s.latest), "— test/b", "— test/x", 1))
		}, "latest certificate (601 entries)"},
		"a certificate without a quorum": {func(_ *testing.T, s *fakeNode) {
			lines := strings.SplitAfter(string(s.latest), "\n")
			s.latest = []byte(strings.Join(lines[:len(lines)-2], ""))
		}, "latest certificate"},
		"no note at all": {
			func(_ *testing.T, s *fakeNode) { s.latest = []byte("hello\n") }, "node checkpoint",
		},
		"a certificate of a neighbor": {
			func(t *testing.T, s *fakeNode) {
				s.resignCertificate(t, 1, func(c *checkpoint.Checkpoint) { c.OriginLine = "test/b" })
			},
			`origin is "test/b"`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := honest.clone()
			c.tamper(t, s)
			s.wantInvalid(t, store.NewMemory(), c.says)
		})
	}
}

func TestAudit_RejectsForgedCertificate(t *testing.T) {
	honest := newFakeNode(t, 1)
	honest.certify(t, honest.region.Seal())
	honest.grow(t, "more", 1)
	honest.certify(t, honest.region.Seal())
	audited := store.NewMemory()
	check.Must(audit.Run(t.Context(), honest.config(audited)))

	forgedFirst, forgedLatest := honest.clone(), honest.clone()
	forgedFirst.certs[0].Note = string(fsmtest.ForgeNote([]byte(honest.certs[0].Note)))
	forgedLatest.latest = fsmtest.ForgeNote(honest.latest)

	t.Run("the latest, before any replay", func(t *testing.T) {
		if report := forgedLatest.wantInvalid(t, store.NewMemory(), "invalid signature"); report.Entries != 0 {
			t.Errorf("the audit has replayed %d entries, want none", report.Entries)
		}
	})
	t.Run("an earlier one", func(t *testing.T) {
		if report := forgedFirst.wantInvalid(t, store.NewMemory(), "invalid signature"); report.Attested != nil {
			t.Errorf("the audit reports %+v as attested, want nothing", report.Attested)
		}
	})
	t.Run("the latest, without new entries or a trusted document", func(t *testing.T) {
		withoutDocument := func(cfg *audit.Config) { cfg.Document = nil }
		if report := forgedLatest.wantInvalid(t, audited, "invalid signature", withoutDocument); report.Attested != nil {
			t.Errorf("the audit reports %+v as attested, want nothing", report.Attested)
		}
	})
}

func TestAudit_RejectsForgedHistories(t *testing.T) {
	for _, c := range histories.Table(t) {
		t.Run(c.Name, func(t *testing.T) {
			_, err := audit.Run(t.Context(), audit.Config{Source: c, Store: store.NewMemory(), Document: c.Trusted})
			if c.Valid() {
				check.NoError(t, err)
			} else {
				check.ErrorIs(t, err, audit.ErrInvalid)
			}
		})
	}
}

// TestAudit_DetectsFork checks that a second audit detects another ledger.
func TestAudit_DetectsFork(t *testing.T) {
	one, other := newFakeNode(t, 700), newFakeNode(t, 310)
	st := store.NewMemory()
	if _, err := audit.Run(t.Context(), one.config(st)); err != nil {
		t.Fatal(err)
	}

	other.wantInvalid(t, st, "a previous audit replayed 601 entries")

	// The same length, but different from some entry on.
	for _, label := range []string{"fork-a-", "fork-b-"} {
		other.certify(t, other.region.Seal())
		other.grow(t, label, 400)
	}

	if other.certs[len(other.certs)-1].Size <= 601 {
		t.Fatalf("certificates of the fork = %+v, want one of more than 601 entries", other.certs)
	}

	// Nothing of the fork is replayed.
	report := other.wantInvalid(t, st, "the region's ledger has forked")
	check.Equal(t, report.Entries, 0)
	check.Equal(t, other.bundlesServed, 0)

	// Of the same length.
	third := newFakeNode(t, 700)
	third.resignCertificate(t, 1, func(c *checkpoint.Checkpoint) { c.State[3]++ })
	third.wantInvalid(t, st, "two conflicting certificates")
}

// TestAudit_FollowsTrustedDocument: the ledger may use a later document than the auditor's, but not an earlier one.
func TestAudit_FollowsTrustedDocument(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1, fsmtest.OpenRegistration), "a")
	s := &fakeNode{region: r, docs: map[string][]byte{hexDigest(r.Document()): r.Document().Canonical()}}
	first := r.Document()
	s.grow(t, "s", 10)
	s.certify(t, r.Seal())
	next := r.Fed.Next(fsmtest.Stricter)
	adopt := r.Fed.Operator("a", r.Now).Sign("federation.adopt", next.Adopts(), "")
	if rec := r.Apply(fsm.EncodeAdopt(r.Now, adopt.Canonical(), next.Document.Canonical())).Receipts[0]; !rec.Accepted() {
		t.Fatalf("adopt the next document: %s", rec.Message())
	}

	r.Fed = next
	s.docs[hexDigest(next.Document)] = next.Document.Canonical()
	s.grow(t, "t", 10)
	s.certify(t, r.Seal())
	for name, c := range map[string]struct {
		own   *federation.Document
		valid bool
	}{
		"none at hand":   {nil, true},
		"the first":      {first, true},
		"the second":     {next.Document, true},
		"one to come":    {next.Next(fsmtest.OpenRegistration).Document, false},
		"another first":  {fsmtest.New(1, 1).Document, false},
		"another second": {fsmtest.New(1, 1, fsmtest.OpenRegistration).Next(fsmtest.Lenient).Document, false},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := s.config(store.NewMemory())
			cfg.Document = c.own
			report, err := audit.Run(t.Context(), cfg)
			if !c.valid {
				check.ErrorIs(t, err, audit.ErrInvalid)
				return
			}
			check.NoError(t, err)
			check.Equal(t, report.Document.Version, 2)
			check.Equal(t, report.Certificates, 2)
		})
	}

	delete(s.docs, hexDigest(next.Document))
	cfg := s.config(store.NewMemory())
	cfg.Document = first
	_, err := audit.Run(t.Context(), cfg)
	check.ErrorIs(t, err, wire.ErrNotFound)
	checkErrorIsNot(t, err, audit.ErrInvalid)

	s.docs[hexDigest(next.Document)] = first.Canonical()
	s.wantInvalid(t, store.NewMemory(), "wrong content", func(cfg *audit.Config) { cfg.Document = first })
}

func TestAudit_SetupErrorsAreNotInvalidLedger(t *testing.T) {
	s := newFakeNode(t, 310)
	for name, c := range map[string]struct {
		change func(*fakeNode, *audit.Config)
		says   string
	}{
		"nothing attested": {func(s *fakeNode, _ *audit.Config) { s.latest = nil }, "no certificate yet"},
		"no token":         {func(_ *fakeNode, cfg *audit.Config) { cfg.Token = "" }, "401"},
		"another federation": {
			func(_ *fakeNode, cfg *audit.Config) { d := *cfg.Document; d.Name = "other"; cfg.Document = &d },
			`federation "test"`,
		},
		"no source": {func(_ *fakeNode, cfg *audit.Config) { cfg.Source = nil }, "Source"},
		"a document without the region": {func(_ *fakeNode, cfg *audit.Config) {
			cfg.Document = fsmtest.New(1, 1, func(d *federation.Document) { d.Regions[0].Name = "z" }).Document
		}, `region "a"`},
	} {
		t.Run(name, func(t *testing.T) {
			copied := *s
			cfg := copied.config(store.NewMemory())
			c.change(&copied, &cfg)
			_, err := audit.Run(t.Context(), cfg)
			checkErrorContains(t, err, c.says)
			checkErrorIsNot(t, err, audit.ErrInvalid)
		})
	}

	st := store.NewMemory()
	if _, err := audit.Run(t.Context(), s.config(st)); err != nil {
		t.Fatal(err)
	}

	again := *s
	again.region = testregion.New(t, s.region.Fed, "b")
	unsigned := again.region.Seal()
	again.latest = again.region.Certify(unsigned)
	_, err := audit.Run(t.Context(), again.config(st))
	checkErrorContains(t, err, "directory")
	checkErrorIsNot(t, err, audit.ErrInvalid)
}

// TestAudit_AcceptsWitnessedCertificates checks that signatures of outside witnesses do no harm.
func TestAudit_AcceptsWitnessedCertificates(t *testing.T) {
	s := newFakeNode(t, 310)
	line, err := certificate.Cosign(bodyOf(t, s.latest), "witness.example", fsmtest.Key("witness"), testregion.CosignSeconds)
	if err != nil {
		t.Fatal(err)
	}
	s.latest = certificate.WithWitnesses(s.latest, line)
	report, err := audit.Run(t.Context(), s.config(store.NewMemory()))
	check.NoError(t, err)
	check.Equal(t, report.Certificates, 1)
}

func bodyOf(t *testing.T, note []byte) []byte {
	t.Helper()
	body, err := checkpoint.UnverifiedBody(note)
	if err != nil {
		t.Fatal(err)
	}
	return body
}

func TestAudit_RejectsEarlierCertificateOfOtherSizeOrRegion(t *testing.T) {
	s := newFakeNode(t, 1)
	s.certify(t, s.region.Seal())
	s.grow(t, "more", 1)
	s.certify(t, s.region.Seal())
	check.Must(audit.Run(t.Context(), s.config(store.NewMemory())))

	otherSize := s.clone()
	otherSize.certs[0].Size--
	otherSize.wantInvalid(t, store.NewMemory(), "but the node listed it under")

	s.resignCertificate(t, 0, func(c *checkpoint.Checkpoint) { c.OriginLine = "test/b" })
	s.wantInvalid(t, store.NewMemory(), "but the node listed it under")
}

func TestAudit_RejectsStoreOfOtherFederation(t *testing.T) {
	first := newFakeNode(t, 1)
	first.certify(t, first.region.Seal())
	st := store.NewMemory()
	check.Must(audit.Run(t.Context(), first.config(st)))

	other := newFakeNode(t, 1, func(d *federation.Document) { d.Name = "other" })
	other.certify(t, other.region.Seal())
	cfg := other.config(st)
	cfg.Document = nil
	_, err := audit.Run(t.Context(), cfg)
	checkErrorContains(t, err, "holds an audit of region")
}

func TestAudit_RejectsLedgerBehindTrustedDocument(t *testing.T) {
	s := newFakeNode(t, 1)
	s.certify(t, s.region.Seal())
	check.Must(audit.Run(t.Context(), s.config(store.NewMemory())))

	trustNext := func(cfg *audit.Config) { cfg.Document = s.region.Fed.Next(fsmtest.Stricter).Document }
	s.wantInvalid(t, store.NewMemory(), "but yours is version 2", trustNext)
}

// checkErrorContains fails the test unless err has the given text in its message.
func checkErrorContains(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil {
		t.Fatalf("got no error, want one with %q", text)
	}
	if !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want an error with %q", err, text)
	}
}

func checkErrorIsNot(t *testing.T, err, target error) {
	t.Helper()
	if errors.Is(err, target) {
		t.Errorf("got %v, want it not to match %v", err, target)
	}
}
