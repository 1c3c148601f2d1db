package region

import (
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
)

const (
	decodeAheadMax      = 32       // commands whose decoded proofs wait in memory
	decodeAheadBytesMin = 16 << 10 // a smaller command is not worth waking another goroutine
)

// proofDecoder decodes the proofs of received commands while Raft commits them, to take that work off the apply
// goroutine. It cannot change a result, because the state machine compares each proof with the bytes of its command.
type proofDecoder struct {
	slots [decodeAheadMax]atomic.Pointer[decodeJob] // by Raft index, modulo decodeAheadMax
	queue chan *decodeJob
}

type decodeJob struct {
	index  uint64
	proofs func() []*pci.Envelope // decodes at the first call, and caches the result
}

func newProofDecoder() *proofDecoder {
	return &proofDecoder{queue: make(chan *decodeJob, decodeAheadMax)}
}

// enqueue schedules the decoding of a Raft entry's proofs, so that they are ready when it commits. It ignores all but
// large commands, and never blocks. applied is the index of the last applied command.
func (d *proofDecoder) enqueue(log *raft.Log, applied uint64) {
	if log.Type != raft.LogCommand || len(log.Data) < decodeAheadBytesMin {
		return
	}

	// If the state machine is far behind, the slot holds an unapplied command. Evicting it would decode that one twice.
	slot := &d.slots[log.Index%decodeAheadMax]
	if earlier := slot.Load(); earlier != nil && applied < earlier.index && earlier.index < log.Index {
		return
	}

	job := &decodeJob{log.Index, sync.OnceValue(func() []*pci.Envelope { return fsm.DecodeProofs(log.Data) })}
	slot.Store(job)
	select {
	case d.queue <- job:
	default: // the queue is full, so take will decode it
	}
}

// run decodes the queued commands until stop is closed.
func (d *proofDecoder) run(stop <-chan struct{}) {
	for {
		select {
		case job := <-d.queue:
			job.proofs()
		case <-stop:
			return
		}
	}
}

// take returns the decoded proofs of the command at index, and frees its slot. It decodes them now if run has not
// reached them. It returns nil if the command was not enqueued, or was evicted.
func (d *proofDecoder) take(index uint64) []*pci.Envelope {
	slot := &d.slots[index%decodeAheadMax]
	job := slot.Load()
	if job == nil || job.index != index {
		return nil
	}

	slot.CompareAndSwap(job, nil)
	return job.proofs()
}
