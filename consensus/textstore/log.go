package textstore

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
)

const placeBytes = 12 // of a [Place] in an entry of Raft's log

// Log is a log store for entries with texts in their extensions. It keeps the texts in a [Store], and only their places
// in the log.
type Log struct {
	raft.LogStore
	Texts *Store
}

// StoreLogs implements raft.LogStore. It writes the texts to disk before the entries.
func (l *Log) StoreLogs(logs []*raft.Log) error {
	var without []*raft.Log // nil while no entry has texts
	for i, log := range logs {
		if len(log.Extensions) == 0 {
			continue
		}
		if without == nil {
			without = slices.Clone(logs)
		}

		p, err := l.Texts.Append(log.Extensions)
		if err != nil {
			return err
		}

		place := binary.BigEndian.AppendUint32(nil, p.Segment)
		place = binary.BigEndian.AppendUint32(place, p.Offset)
		place = binary.BigEndian.AppendUint32(place, p.Length)

		// Raft still uses the original entry, so change a copy.
		changed := *log
		changed.Extensions = place
		without[i] = &changed
	}

	if without == nil {
		without = logs
	}
	return l.LogStore.StoreLogs(without)
}

// StoreLog implements raft.LogStore.
func (l *Log) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// GetLog implements raft.LogStore.
func (l *Log) GetLog(index uint64, log *raft.Log) error {
	if err := l.LogStore.GetLog(index, log); err != nil || len(log.Extensions) == 0 {
		return err
	}

	place, err := placeOf(log)
	if err != nil {
		return err
	}
	log.Extensions, err = l.Texts.Read(place)
	return err
}

// placeOf returns the place that a stored entry names. It is empty if the entry has no texts.
func placeOf(stored *raft.Log) (Place, error) {
	b := stored.Extensions
	if len(b) == 0 {
		return Place{}, nil
	}
	if len(b) != placeBytes {
		return Place{}, fmt.Errorf("entry %d of the log names texts in %d bytes, not %d",
			stored.Index, len(b), placeBytes)
	}

	return Place{
		Segment: binary.BigEndian.Uint32(b),
		Offset:  binary.BigEndian.Uint32(b[4:]),
		Length:  binary.BigEndian.Uint32(b[8:]),
	}, nil
}
