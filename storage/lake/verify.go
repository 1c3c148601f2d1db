package lake

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"reflect"
	"slices"

	"filippo.io/torchwood"
	"github.com/apache/arrow-go/v18/arrow"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/storage/lake/table"
)

// A finding is the result of checking one row by itself.
type finding struct {
	index int64
	leaf  tlog.Hash
	fault string // "" if there is none

	isUnreadable bool // the fault is that the entry cannot be parsed
}

type verifier struct {
	Config
	table  *table.Table
	has    signed
	leaves *os.File // the hash of each row's entry, at the row's index; zeros if there is no such row
	first  finding  // the fault with the lowest index

	otherFormat error // nil if the table has this release's format
}

// Verify checks a table's certificate against cfg.Document, recomputes the root, and derives every column again. It
// needs 32 bytes of temporary disk space for each row. An error that wraps [ErrInvalid] names the first row that
// differs.
//
// For a table of another [Format], it checks only the certificate, the root and the columns idx and entry. If they are
// valid, the error wraps [ErrOtherFormat], because anyone who changes a column can change the version too.
//
// A source of the same origin must continue the table. Its hashes also name a changed entry where no signature shows
// the change.
func Verify(ctx context.Context, cfg Config, name table.Name) (r Report, err error) {
	checker := verifier{Config: cfg, first: finding{index: math.MaxInt64}}
	defer func() {
		if errors.Is(err, table.ErrSchema) || errors.Is(err, table.ErrMisleading) {
			err = fmt.Errorf("%w: %w", ErrInvalid, err)
		}
	}()

	if err := checker.load(ctx, name); err != nil {
		return r, err
	}

	// Check this now, before an export commits again. Report it last, because a changed row matters more.
	found := checker.table.CheckLocation(ctx, cfg.Moved)

	var documents *chain
	checker.has, documents, err = readProperties(name, checker.table.Properties(), cfg.Document)
	if err != nil && checker.otherFormat != nil { // the documents of a later release may be valid, but unreadable here
		return r, fmt.Errorf("nothing was checked, because %s, and its certificate cannot be verified: "+
			"use the release that wrote it (%s)", checker.otherFormat.Error(), err.Error())
	}
	if err != nil {
		return r, err
	}
	if checker.has.Size == 0 {
		return r, fmt.Errorf("%w: it has no certificate: wait for an export to finish", ErrInvalid)
	}
	if err := documents.vouched(); err != nil {
		return r, fmt.Errorf("%w: %w", ErrInvalid, err)
	}

	r.describe(checker.table, checker.has)
	var head signed
	if cfg.Source != nil {
		if head, err = newest(ctx, cfg.Source); err != nil {
			return r, err
		}
	}

	// A source of another origin says nothing about this table.
	if head.OriginLine != checker.has.OriginLine {
		checker.Source = nil
	}

	if err := checker.rows(ctx); err != nil {
		return r, err
	}
	if checker.otherFormat == nil {
		found = cmp.Or(checker.table.Check(ctx), found)
	}
	if found == nil && checker.Source != nil {
		r.Attested = head.Size
		found = head.continues(ctx, checker.Source, checker.has)
	}
	return r, cmp.Or(found, checker.otherFormat)
}

// load loads the table. It checks the columns only if the table has the format version of this release.
func (v *verifier) load(ctx context.Context, name table.Name) (err error) {
	if v.table, err = v.Lake.LoadAny(ctx, name); err != nil {
		return err
	}

	if v.otherFormat = checkFormat(v.table); v.otherFormat == nil {
		v.table, err = v.Lake.Load(ctx, name, Schema())
	}
	return err
}

func (v *verifier) rows(ctx context.Context) (err error) {
	if v.leaves, err = os.CreateTemp("", "bizra-lake-"); err != nil {
		return fmt.Errorf("%w: set TMPDIR to a directory for temporary files", err)
	}
	defer v.leaves.Close()

	if err := errors.Join(os.Remove(v.leaves.Name()), v.leaves.Truncate(v.has.Size*tlog.HashSize)); err != nil {
		return err
	}

	check := checkColumns
	if v.otherFormat != nil {
		check = nil
	}
	if err := v.scan(ctx, check, v.place); err != nil {
		return err
	}

	root, err := v.root()
	if err != nil {
		return err
	}
	if root != v.has.Root {
		return v.locate(ctx)
	}

	// The root shows that the region has written this entry.
	if v.first.isUnreadable {
		return fmt.Errorf("row %d has an entry that this release cannot read: upgrade bizra-lake", v.first.index)
	}
	if v.first.fault != "" {
		return fmt.Errorf("%w: row %d %s", ErrInvalid, v.first.index, v.first.fault)
	}
	return nil
}

// locate finds the first row that differs if the root is wrong. Whoever changed an entry may have changed its columns
// to match.
func (v *verifier) locate(ctx context.Context) (err error) {
	if v.Source != nil {
		err = v.compare(ctx)
		if err == nil {
			return fmt.Errorf("%w: row %d %s", ErrInvalid, v.first.index, v.first.fault)
		}
		err = fmt.Errorf("the source's hashes could not be read: %w", err)
	}

	if serr := v.scan(ctx, checkSignature, func(f finding) error { v.note(f); return nil }); serr != nil {
		err = errors.Join(err, fmt.Errorf("the signatures could not be checked: %w", serr))
	}

	found := "the entries do not match the attested root, but the changed row cannot be identified because " +
		"signatures do not cover an entry's time and outcome. To find the row"
	if v.first.fault != "" {
		found = fmt.Sprintf("row %d %s. To rule out changes to earlier entries", v.first.index, v.first.fault)
	}
	return errors.Join(fmt.Errorf("%w: %s, verify with --node or --backup", ErrInvalid, found), err)
}

// note records a fault. Of two in one row, the later check knows better.
func (v *verifier) note(f finding) {
	if f.fault != "" && f.index <= v.first.index {
		v.first = f
	}
}

// scan checks each row by itself, on several processors, and calls found with the results, one at a time. If check
// is nil, it only hashes the entries, which a later release may have written.
func (v *verifier) scan(ctx context.Context, check func(*entry.Entry, row) string, found func(finding) error) error {
	var done int64
	startChecks := func(ctx context.Context, start func(func() ([]finding, error)) bool) error {
		for batch, err := range v.table.Scan(ctx) {
			if err != nil {
				return err
			}
			batch.Retain()
			if !start(func() ([]finding, error) { return checkBatch(batch, check), nil }) {
				break
			}
		}
		return nil
	}

	for findings, err := range inOrder(ctx, startChecks) {
		for i := 0; i < len(findings) && err == nil; i++ {
			err = found(findings[i])
		}
		if err != nil {
			return err
		}
		done += int64(len(findings))
		v.progress(min(done, v.has.Size), v.has.Size)
	}

	return nil
}

func checkBatch(batch arrow.RecordBatch, check func(*entry.Entry, row) string) []finding {
	defer batch.Release()

	findings := make([]finding, batch.NumRows())
	stored := row{}
	for i := range findings {
		for c, column := range batch.Columns() {
			stored[batch.ColumnName(c)] = valueAt(column, i)
		}

		f := &findings[i]
		text, _ := stored["entry"].(string)
		f.index, _ = stored["idx"].(int64)
		f.leaf = tlog.RecordHash([]byte(text))
		if check == nil {
			continue
		}

		if e, err := entry.Parse([]byte(text)); err != nil {
			f.fault = fmt.Sprintf("has a modified entry: %.200q", err)
			f.isUnreadable = true
		} else if e.Index != f.index {
			f.fault = fmt.Sprintf("was renumbered: its entry has index %d", e.Index)
		} else {
			f.fault = check(e, stored)
		}
	}

	return findings
}

func checkColumns(e *entry.Entry, stored row) string {
	text, _ := stored["entry"].(string)
	derived := rowOf(e, text)
	var faults []string
	for name, value := range stored {
		if !reflect.DeepEqual(value, derived[name]) {
			faults = append(faults, fmt.Sprintf("has a modified column %s: the value is %.100q, "+
				"but the entry has %.100q",
				name, fmt.Sprint(value), fmt.Sprint(derived[name])))
		}
	}

	if faults == nil {
		return ""
	}
	return slices.Min(faults)
}

func checkSignature(e *entry.Entry, _ row) string {
	if e.Envelope != nil && e.Envelope.Verify() != nil {
		return "has a modified entry: its proof has an invalid signature"
	}
	return ""
}

// place stores the hash of a row's entry.
func (v *verifier) place(f finding) error {
	if f.index < 0 || f.index >= v.has.Size {
		fault := fmt.Sprintf("was added: the certificate covers rows 0 to %d", v.has.Size-1)
		v.note(finding{index: f.index, fault: fault})
		return nil
	}

	var stored tlog.Hash
	offset := f.index * tlog.HashSize
	_, err := v.leaves.ReadAt(stored[:], offset)
	if stored != (tlog.Hash{}) {
		f = finding{index: f.index, fault: "is duplicated"}
	} else if err == nil {
		_, err = v.leaves.WriteAt(f.leaf[:], offset)
	}

	v.note(f)
	return err
}

// each calls visit with the stored hashes in order, until it returns false.
func (v *verifier) each(visit func(index int64, leaf tlog.Hash) bool) error {
	in := bufio.NewReader(io.NewSectionReader(v.leaves, 0, v.has.Size*tlog.HashSize))
	var leaf tlog.Hash
	for index := range v.has.Size {
		if _, err := io.ReadFull(in, leaf[:]); err != nil || !visit(index, leaf) {
			return err
		}
	}
	return nil
}

// root returns the RFC 6962 root of the stored hashes. It notes the first missing row, and then returns zeros.
func (v *verifier) root() (root tlog.Hash, err error) {
	var peaks []tlog.Hash // roots of the complete subtrees, the largest first
	err = v.each(func(index int64, hash tlog.Hash) bool {
		if hash == (tlog.Hash{}) {
			v.note(finding{index: index, fault: "is missing"})
			return false
		}

		last := index == v.has.Size-1
		for n := index; len(peaks) > 0 && (n&1 == 1 || last); n >>= 1 {
			hash = tlog.NodeHash(peaks[len(peaks)-1], hash)
			peaks = peaks[:len(peaks)-1]
		}

		peaks = append(peaks, hash)
		if last {
			root = hash
		}
		return true
	})

	return root, err
}

// compare notes the first entry whose hash is not the source's. Those hashes must lead to the table's certified root,
// so the source cannot lie.
func (v *verifier) compare(ctx context.Context) (failed error) {
	tiles := audit.NewTiles(ctx, v.Source, "", v.has.tree())
	var hashes []tlog.Hash
	err := v.each(func(index int64, leaf tlog.Hash) bool {
		if index%torchwood.TileWidth == 0 {
			hashes, failed = tiles.Hashes(index / torchwood.TileWidth)
		}
		if failed == nil && leaf != (tlog.Hash{}) && leaf != hashes[index%torchwood.TileWidth] {
			v.note(finding{index: index, fault: "has a modified entry: its hash does not match the attested tree"})
		}
		return failed == nil && index < v.first.index
	})

	return errors.Join(err, failed)
}
