package callindex

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// noBelief stands for a nil [wire.TracePoint.Belief]. No belief is negative.
const noBelief = -1

// usualRunEntries is about how many entries a full run has.
const usualRunEntries = 8

// appendProgress appends the sums of one entry to a run. The point comes first. The rest has a length, so that a curve
// can skip it. Any change needs a new formVersion.
func appendProgress(run []byte, sums *wire.Progress) []byte {
	belief := float64(noBelief)
	if sums.Belief != nil {
		belief = *sums.Belief
	}
	run = binary.AppendVarint(run, sums.Index)
	run = binary.AppendVarint(run, int64(sums.Time))
	run = binary.AppendVarint(run, sums.Tokens)
	run = binary.BigEndian.AppendUint64(run, math.Float64bits(belief))

	rest := make([]byte, 0, 128) // usually stays on the stack
	for _, count := range countsOf(sums) {
		rest = binary.AppendVarint(rest, *count)
	}
	rest = binary.BigEndian.AppendUint64(rest, math.Float64bits(sums.Lowest))
	for _, lane := range sums.Lanes {
		rest = binary.AppendVarint(rest, int64(len(lane)))
		rest = append(rest, lane...)
	}

	run = binary.AppendVarint(run, int64(len(rest)))
	return append(run, rest...)
}

func countsOf(p *wire.Progress) [6]*int64 {
	return [...]*int64{&p.Entries, &p.Calls, &p.Wasted, &p.Rollbacks, &p.Overspent, &p.LowestIndex}
}

// progressRun is a [sql.Scanner] for the sums of a run.
type progressRun []wire.Progress

func (r *progressRun) Scan(column any) error {
	*r = nil

	run := newRunReader(column)
	for run.hasMore() {
		sums := wire.Progress{TracePoint: run.readPoint()}

		rest := runReader{unread: run.readBytes()}
		for _, count := range countsOf(&sums) {
			*count = rest.readInt()
		}
		sums.Lowest = rest.readFloat()
		for rest.hasMore() {
			sums.Lanes = append(sums.Lanes, string(rest.readBytes()))
		}
		if rest.err != nil {
			return rest.err
		}

		*r = append(*r, sums)
	}
	return run.err
}

// before returns the last sums before an entry of the ledger, or zeros.
func (r *progressRun) before(index int64) wire.Progress {
	for _, sums := range slices.Backward(*r) {
		if sums.Index < index {
			return sums
		}
	}
	return wire.Progress{}
}

// pointRun is a [sql.Scanner] that reads only the points of a run.
type pointRun []wire.TracePoint

func (r *pointRun) Scan(column any) error {
	*r = make(pointRun, 0, usualRunEntries)

	run := newRunReader(column)
	for run.hasMore() {
		*r = append(*r, run.readPoint())
		run.readBytes()
	}
	return run.err
}

// runReader reads what [appendProgress] or [packer.pack] has written. Its results mean nothing once err is set.
type runReader struct {
	unread []byte
	err    error
}

func newRunReader(column any) runReader {
	run, _ := column.([]byte)
	if len(run) == 0 {
		return runReader{err: errUnreadableRow}
	}
	return runReader{unread: run}
}

func (r *runReader) hasMore() bool { return r.err == nil && len(r.unread) > 0 }

func (r *runReader) readPoint() (point wire.TracePoint) {
	point.Index = r.readInt()
	point.Time = outcome.Time(r.readInt())
	point.Tokens = r.readInt()
	if belief := r.readFloat(); belief != noBelief {
		point.Belief = new(belief)
	}
	return point
}

func (r *runReader) readInt() int64 {
	value, size := binary.Varint(r.unread)
	if size <= 0 {
		r.err = errUnreadableRow
		return 0
	}

	r.unread = r.unread[size:]
	return value
}

func (r *runReader) readFloat() float64 {
	bits := r.take(8)
	if r.err != nil {
		return 0
	}
	return math.Float64frombits(binary.BigEndian.Uint64(bits))
}

// readBytes reads a length, and then that many bytes.
func (r *runReader) readBytes() []byte { return r.take(r.readInt()) }

func (r *runReader) take(size int64) []byte {
	if size < 0 || size > int64(len(r.unread)) {
		r.err = errUnreadableRow
		return nil
	}

	taken := r.unread[:size]
	r.unread = r.unread[size:]
	return taken
}
