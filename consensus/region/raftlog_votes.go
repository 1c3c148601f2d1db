package region

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"sync"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

const (
	votesLockWait  = 5 * time.Second // if another process has the data directory open
	votesMmapBytes = 64 << 10        // the votes need a page or two
	voteRecordKey  = "votes"
	currentTermKey = "CurrentTerm" // Raft's name for its term
)

// voteRecord holds Raft's term and its last vote. They share one key in bolt, which has no checksums for its data. With
// a key for each, a damaged key would look like a vote that was never cast.
type voteRecord struct {
	Writes uint64            `json:"writes"` // how many times the record was written
	Values map[string][]byte `json:"values"` // by Raft's keys
}

// encode returns the record's JSON, followed by a CRC-32C.
func (r voteRecord) encode() ([]byte, error) {
	encoded, err := json.Marshal(r)
	return binary.BigEndian.AppendUint32(encoded, checksum(encoded)), err
}

// parseVoteRecord verifies the checksum of a record from [voteRecord.encode], and decodes it.
func parseVoteRecord(stored []byte) (record voteRecord, err error) {
	end := len(stored) - crc32.Size
	if end < 0 || checksum(stored[:end]) != binary.BigEndian.Uint32(stored[end:]) {
		return record, errors.New("checksum mismatch")
	}

	err = json.Unmarshal(stored[:end], &record)
	return record, err
}

// voteStore implements raft.StableStore as a single [voteRecord] in bolt, and serves reads from memory. It is safe for
// concurrent use.
type voteStore struct {
	db    *raftboltdb.BoltStore
	marks *highWaterMarks

	mu     sync.Mutex
	record voteRecord
}

// openVotes opens or creates the bolt file at path, and loads the record with Raft's term and last vote. The store
// counts its writes in marks, so that a lost one is detected. The error matches errDamaged if the file or the record is
// corrupt.
func openVotes(path string, marks *highWaterMarks) (*voteStore, error) {
	store := &voteStore{marks: marks}
	err := classifyDamage(path, func() (err error) {
		store.db, err = raftboltdb.New(raftboltdb.Options{
			Path:        path,
			BoltOptions: &bbolt.Options{Timeout: votesLockWait, InitialMmapSize: votesMmapBytes},
		})
		if err != nil {
			return err
		}

		stored, err := store.db.Get([]byte(voteRecordKey))
		if errors.Is(err, raftboltdb.ErrKeyNotFound) {
			return nil
		}
		if err == nil {
			store.record, err = parseVoteRecord(stored)
		}
		return err
	})

	if err != nil && store.db != nil {
		err = errors.Join(err, store.db.Close())
	}
	if err != nil {
		return nil, err
	}
	return store, nil
}

// Get implements raft.StableStore.
func (s *voteStore) Get(key []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	value, found := s.record.Values[string(key)]
	if !found {
		return nil, raftboltdb.ErrKeyNotFound
	}
	return value, nil
}

// Set implements raft.StableStore. It durably rewrites the one record that holds all keys. It then copies the record's
// write count to a separate high-water mark, so that the next start notices if bolt has lost this write.
func (s *voteStore) Set(key, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	next := voteRecord{Writes: s.record.Writes + 1, Values: map[string][]byte{}}
	maps.Copy(next.Values, s.record.Values)
	next.Values[string(key)] = value

	encoded, err := next.encode()
	if err != nil {
		return err
	}
	if err := s.db.Set([]byte(voteRecordKey), encoded); err != nil {
		return err
	}

	s.record = next
	return s.marks.raise(markVoteWrites, next.Writes)
}

// GetUint64 implements raft.StableStore.
func (s *voteStore) GetUint64(key []byte) (uint64, error) {
	value, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(value) != 8 {
		return 0, fmt.Errorf("%s has %d bytes, so it is no number", key, len(value))
	}
	return binary.BigEndian.Uint64(value), nil
}

// SetUint64 implements raft.StableStore.
func (s *voteStore) SetUint64(key []byte, value uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, value))
}
