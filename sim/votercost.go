package sim

import (
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"runtime"
	"time"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/invariant"
)

// sealRange is the part of a ledger between two checkpoints.
type sealRange struct {
	entries     [][]byte
	unsigned    *entry.UnsignedCheckpoint
	certificate []byte // nil if the checkpoint has none
}

// readSealRanges returns the entries of a region between two certified sizes.
func (w *testbed) readSealRanges(region string, from, to int64) (parts []sealRange, err error) {
	err = w.Voters(region)[0].Read(func(v *fsm.View) (err error) {
		for from < to {
			var p sealRange
			if p.unsigned, err = invariant.CheckpointFrom(v, from+1); err != nil {
				return err
			}
			if p.entries, err = v.Ledger().Entries(from, p.unsigned.Size, 1<<30); err != nil {
				return err
			}

			c, _ := w.Auditor.Certificate(region, p.unsigned.Size)
			p.certificate = c.Note
			from = p.unsigned.Size
			parts = append(parts, p)
		}
		return nil
	})
	return parts, err
}

// executeOnDisk does a voter's work on ledgers, by region, with stores in dir. It returns the CPU time that the
// whole process used meanwhile, and the size of the stores afterward. It must not be called in virtual time.
func executeOnDisk(
	dir string, doc *federation.Document, ledgers map[string][]sealRange,
) (cpu time.Duration, bytes int64, err error) {
	for region, parts := range ledgers {
		st, err := node.OSEnv().OpenStore(filepath.Join(dir, region), pebblestore.Options{
			Series:    fsm.Series(),
			NoPacking: true, // a run is too short to pack more than a part
			Logger:    slog.New(slog.DiscardHandler),
		})
		if err != nil {
			return 0, 0, err
		}

		replica, err := follow.OpenMirror(st, fsm.Config{Region: region, Own: doc})
		if err != nil {
			return 0, 0, err
		}

		runtime.GC() // earlier garbage is not the voter's
		began := processCPUTime()
		for i := 0; i < len(parts) && err == nil; i++ {
			err = parts[i].execute(replica, doc)
		}

		if err := errors.Join(err, replica.Close()); err != nil { // Close writes everything to the disk
			return 0, 0, err
		}
		cpu += processCPUTime() - began
	}

	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			bytes += info.Size()
		}
		return err
	})

	return cpu, bytes, err
}

// execute verifies and applies the entries one by one, as if each arrived alone. It then computes the checkpoint, and
// verifies its certificate.
func (p sealRange) execute(replica follow.Replica, doc *federation.Document) (err error) {
	for i := range p.entries {
		parsed, _, err := follow.ParseEntries(p.entries[i:i+1], true)
		if err == nil {
			err = replica.ApplyParsed(parsed, p.entries[i:i+1])
		}
		if err != nil {
			return err
		}
	}

	if p.certificate != nil {
		_, _, err = certificate.Verify(p.certificate, doc)
	}
	return errors.Join(err, replica.ApplyCheckpoint(p.unsigned))
}
