// Package lake exports a region's ledger to an Apache Iceberg table and verifies the table.
//
// A table has one row per entry of a single origin. Each commit ends at a certificate, which is stored with the
// federation documents so that anyone can verify offline that no row was removed, added or modified. The guarantee
// extends only to that certificate: the table cannot prove that the ledger has no later entries. Unlike package audit,
// this package does not replay entries, and it never reads attachments.
package lake

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"sync"
	"time"

	"filippo.io/torchwood"
	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/storage/lake/table"
)

const (
	commitEntries = 100_000 // A commit ends at the first certificate after this many entries.
	conflictsMax  = 8       // in a row, while the table does not grow
	jobsAhead     = 4       // batches that are prepared while another is used
)

// Config says which lake to export to or to verify.
type Config struct {
	Lake *table.Lake
	// Source is a node or a backup. For [Verify], it may be nil.
	Source audit.Source
	// Document is the federation document that the user trusts. Without it, the first export trusts the source, and
	// later ones the table.
	Document *federation.Document
	// Token has the role reader.
	Token string
	// Moved lets [Verify] accept a table that was made in another place. It then checks the files here, not those that
	// the table names.
	Moved bool
	// Progress is called with the number of entries that were read, and the total. It may be nil.
	Progress func(done, total int64)

	commitEntries int64 // for tests
}

// Report describes a table.
type Report struct {
	OriginLine string
	Location   string
	Entries    int64
	New        int64 // entries that this export added
	Attested   int64 // entries under the source's latest certificate
	Root       tlog.Hash
	LogTime    time.Time // of the last entry
	Digest     string    // of the active federation document there
}

func (r *Report) describe(t *table.Table, has signed) {
	r.OriginLine = has.OriginLine
	r.Location = t.Location()
	r.Entries = has.Size
	r.Root = has.Root
	r.LogTime = time.UnixMilli(min(has.TimeMillis, millisMax)).UTC()
	r.Digest = fmt.Sprintf("%x", has.DocumentDigest)
}

type export struct {
	Config
	report   Report
	advanced func(Report) // called when the table was read, and after each commit

	head    signed // the source's latest certificate
	trusted bool   // head is valid under the user's own document, which vouches for all entries below it
	has     signed // the table's certificate
	chain   *chain
}

// Export appends the certified entries that the table of the source's origin lacks. The report says how far it got,
// even after an error.
func Export(ctx context.Context, cfg Config) (Report, error) {
	x := export{Config: cfg, advanced: func(Report) {}}
	err := x.run(ctx)
	return x.report, err
}

// Follow exports at once and after each interval, and calls done with each result. It returns nil when the context
// ends, and an error only if somebody must act.
func Follow(
	ctx context.Context, cfg Config, interval time.Duration, registry prometheus.Registerer, done func(Report, error),
) error {
	m := instrument.New(registry, "bizra_lake", nil)
	defer m.Unregister()

	entries := m.Gauge("entries", "Number of entries in the table.")
	certified := m.Gauge("attested_entries", "Number of entries covered by the node's latest certificate.")
	success := m.Gauge("last_success_timestamp_seconds",
		"Time at which an export last committed or found the table up to date.")
	failures := m.Counter("failures_total", "Number of failed exports.")
	for {
		var added int64
		x := export{Config: cfg, advanced: func(r Report) {
			entries.Set(float64(r.Entries))
			certified.Set(float64(r.Attested))
			if r.New > added || r.Entries == r.Attested {
				added = r.New
				success.SetToCurrentTime()
			}
		}}
		if err := x.run(ctx); ctx.Err() == nil {
			wrongContent := errors.Is(err, ErrInvalid) || errors.Is(err, ErrOtherLedger)
			wrongFormat := errors.Is(err, ErrOtherFormat) || errors.Is(err, table.ErrSchema) ||
				errors.Is(err, table.ErrMisleading)
			if backup.IsPermanent(err) || wrongContent || wrongFormat {
				return err
			}
			failures.Add(instrument.Bool(err != nil))
			done(x.report, err)
		}

		if periodic.Sleep(ctx, interval) != nil {
			return nil
		}
	}
}

// run starts again from the table's latest version when another writer was faster.
func (x *export) run(ctx context.Context) error {
	raced := false
	for tries := 1; ; tries++ {
		had := x.report.Entries
		err := x.attempt(ctx)
		switch {
		case errors.Is(err, errBehind) && raced: // the winner has a newer certificate than our source
			return nil
		case errors.Is(err, errBehind) && tries == 1:
		// A commit may have come between our reads of the certificate and of the table.
		case !errors.Is(err, table.ErrConflict), tries >= conflictsMax:
			return err
		case x.report.Entries > had:
			raced = true
			tries = 0
		default:
			raced = true
		}
	}
}

// attempt brings the table up to the source's latest certificate, and creates the table if there is none.
func (x *export) attempt(ctx context.Context) (err error) {
	if x.head, err = newest(ctx, x.Source); err != nil {
		return err
	}

	if d := x.Document; d != nil {
		x.trusted = d.Digest() == x.head.DocumentDigest

		// An older document of the same federation cannot check this certificate by itself. Any other must.
		if x.trusted || d.Version >= x.head.Document || d.Name != x.head.Federation() {
			_, err := certificate.NewClient(d).Verify(x.head.note)
			if err := cmp.Or(err, certificate.CheckDocument(&x.head.Checkpoint, d)); err != nil {
				return fmt.Errorf("%w: the latest certificate of %s is not valid under your federation document: %w",
					audit.ErrInvalid, x.head.OriginLine, err)
			}
		}
	}

	// Create reports any fault in loading.
	if existing, err := x.Lake.LoadAny(ctx, x.head.name()); err == nil && checkFormat(existing) != nil {
		return fmt.Errorf("%w: export to a new lake, or use the release that wrote it", checkFormat(existing))
	}

	t, err := x.Lake.Create(ctx, x.head.name(), Schema(), map[string]string{
		propertyFormat: Format,
		propertyOrigin: x.head.OriginLine,
		propertySize:   "0",
	})
	if err != nil {
		return err
	}
	if x.has, x.chain, err = readProperties(x.head.name(), t.Properties(), x.Document); err != nil {
		return err
	}

	x.report.Attested = x.head.Size
	x.report.describe(t, x.has)
	if err := x.head.continues(ctx, x.Source, x.has); err != nil {
		return err
	}

	for x.advanced(x.report); x.has.Size < x.head.Size; {
		if err := x.commit(ctx, t); err != nil {
			return err
		}
		if err := t.Maintain(ctx); err != nil {
			return fmt.Errorf("the rows are committed, but the table could not be compacted: %w", err)
		}
	}

	return x.check(x.has)
}

// check verifies a certificate whose entries have all been read.
func (x *export) check(s signed) error {
	err := x.chain.verify(s)
	if err == nil && (!x.trusted || s.Size == x.head.Size) {
		err = x.chain.vouched()
	}
	if err != nil {
		return fmt.Errorf("%w: certificate for %d entries: %w", audit.ErrInvalid, s.Size, err)
	}
	return nil
}

// next returns the certificate at which the next commit ends. It passes over those of an earlier generation, and those
// for which the user's document does not vouch.
func (x *export) next(ctx context.Context) (signed, error) {
	step := cmp.Or(x.commitEntries, commitEntries)
	for size := x.has.Size + step; size < x.head.Size; size += step {
		page, err := x.Source.Certificates(ctx, size-1, 1)
		if err != nil || len(page.Certificates) == 0 {
			return x.head, err
		}

		s, err := parseSigned([]byte(page.Certificates[0].Note))
		if err != nil || s.Size < size || s.Size >= x.head.Size {
			return x.head, err
		}
		if s.OriginLine == x.head.OriginLine && (x.Document == nil || x.trusted || s.Document >= x.Document.Version) {
			return s, audit.NewTiles(ctx, x.Source, "", x.head.tree()).CheckExtends(s.tree())
		}
	}

	return x.head, nil
}

// commit appends the entries up to the next certificate.
func (x *export) commit(ctx context.Context, t *table.Table) error {
	to, err := x.next(ctx)
	if err != nil {
		return err
	}

	properties := map[string]string{
		propertyOrigin:      to.OriginLine,
		propertySize:        strconv.FormatInt(to.Size, 10),
		propertyCertificate: string(to.note),
	}

	err = t.Append(ctx, func(yield func(arrow.RecordBatch, error) bool) {
		for b, err := range inOrder(ctx, x.bundles(to.Size)) {
			for _, e := range b.adopting {
				err = cmp.Or(err, x.chain.take(ctx, x.Source, e))
			}

			if err != nil {
				yield(nil, err)
				return
			}
			if !yield(b.rows, nil) {
				return
			}
			x.progress(b.end, x.head.Size)
		}

		// The check comes before the end of the rows, so that its error still prevents the commit.
		properties[propertyDocuments] = string(x.chain.lines)
		if err := x.check(to); err != nil {
			yield(nil, err)
		}
	}, properties)
	if err != nil {
		return err
	}

	x.report.New += to.Size - x.has.Size
	x.has = to
	x.report.describe(t, to)
	x.advanced(x.report)
	return nil
}

func (c *Config) progress(done, total int64) {
	if c.Progress != nil {
		c.Progress(done, total)
	}
}

// A bundle has the rows of consecutive entries.
type bundle struct {
	rows     arrow.RecordBatch
	end      int64          // index after the last row
	adopting []*entry.Entry // entries that activate a document
}

// bundles fetches the entries that the table lacks, up to a size. Its jobs turn them into rows.
func (x *export) bundles(size int64) jobs[bundle] {
	return func(ctx context.Context, start func(func() (bundle, error)) bool) error {
		tiles := audit.NewTiles(ctx, x.Source, x.Token, x.head.tree())
		for next := x.has.Size; next < size; {
			from := next
			base := next - next%torchwood.TileWidth
			_, rawEntries, err := tiles.Entries(base / torchwood.TileWidth)
			next = min(base+torchwood.TileWidth, size)
			end := next
			build := func() (bundle, error) { return newBundle(from, rawEntries[from-base:end-base]) }
			if err != nil || !start(build) {
				return err
			}
		}

		return nil
	}
}

func newBundle(from int64, rawEntries [][]byte) (bundle, error) {
	built := bundle{end: from}
	schema := Schema()
	rows := array.NewRecordBuilder(memory.DefaultAllocator, schema)
	defer rows.Release()

	rows.Reserve(len(rawEntries))
	for _, text := range rawEntries {
		e, err := entry.Parse(text)
		if err == nil && e.Index != built.end {
			err = fmt.Errorf("unexpected index %d", e.Index)
		}
		if err != nil {
			return bundle{}, fmt.Errorf("%w: entry %d: %w", audit.ErrInvalid, built.end, err)
		}
		if _, adopts := e.Activates(); adopts {
			built.adopting = append(built.adopting, e)
		}

		r := rowOf(e, string(text))
		for i, column := range rows.Fields() {
			appendValue(column, r[schema.Field(i).Name])
		}

		built.end++
	}

	built.rows = rows.NewRecordBatch()
	return built, nil
}

// jobs calls start with each of its jobs, until start returns false.
type jobs[T any] func(ctx context.Context, start func(job func() (T, error)) bool) error

// inOrder runs a few jobs at a time, and returns their results in order. If some are left out, the last element is an
// error.
func inOrder[T any](ctx context.Context, all jobs[T]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var running sync.WaitGroup
		defer running.Wait()

		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		results := make(chan func() (T, error), jobsAhead)
		var failed error
		running.Go(func() {
			defer close(results)
			failed = all(ctx, func(job func() (T, error)) bool {
				result := sync.OnceValues(job)
				running.Go(func() { _, _ = result() })
				select {
				case results <- result:
				case <-ctx.Done():
				}
				return ctx.Err() == nil
			})
		})

		for result := range results {
			if !yield(result()) {
				return
			}
		}

		if err := cmp.Or(context.Cause(ctx), failed); err != nil {
			yield(*new(T), err)
		}
	}
}
