package follow

import (
	"bytes"
	"hash/crc32"
	"io"
	"sync/atomic"

	"github.com/bizra/bizra/p2p"
)

// frameCacheSlots is small, because a server sends a frame to all its followers at about the same time.
const frameCacheSlots = 256

// FrameCache lets the followers in one process decode and verify identical frames only once. Only a simulation has
// several followers of the same ledger. The zero value is ready for use, and it is safe for concurrent use.
type FrameCache struct {
	slots [frameCacheSlots]atomic.Pointer[sharedFrame]
}

// sharedFrame is a frame that several followers may hold. None of them changes it.
type sharedFrame struct {
	frame   *frame
	encoded []byte // set if the frame is in a cache

	// The entries parsed without and with signature checks. They are cached separately, because the unchecked result of
	// a follower that trusts its peer must not reach a follower that does not.
	parsed, verified atomic.Pointer[parseResult]
}

// read is like [readFrame], but returns the cached frame if one has the same bytes. c may be nil, which disables
// caching.
func (c *FrameCache) read(r io.Reader) (*sharedFrame, error) {
	if c == nil {
		fr, err := readFrame(r)
		return &sharedFrame{frame: fr}, err
	}

	lookup := frameLookup{cache: c}
	err := p2p.ReadMessage(r, FrameBytesMax, &lookup)
	return lookup.found, err
}

// frameLookup is a decoding target that looks up a frame's bytes in a cache, and decodes them only on a miss.
type frameLookup struct {
	cache *FrameCache
	found *sharedFrame
}

// UnmarshalCBOR implements cbor.Unmarshaler. It sets l.found to the cached or newly decoded frame, and caches frames
// that hold entries or a checkpoint.
func (l *frameLookup) UnmarshalCBOR(encoded []byte) error {
	// The checksum only selects the slot. A hit requires identical bytes, or a forged frame could pass for a genuine
	// one.
	slot := &l.cache.slots[crc32.ChecksumIEEE(encoded)%frameCacheSlots]
	if cached := slot.Load(); cached != nil && bytes.Equal(cached.encoded, encoded) {
		l.found = cached
		return nil
	}

	fr := new(frame)
	if err := p2p.Unmarshal(encoded, fr); err != nil {
		return err
	}
	if err := fr.decompressAndCheck(); err != nil {
		return err
	}

	l.found = &sharedFrame{frame: fr}
	if fr.Kind == frameEntries || fr.Kind == frameCheckpoint {
		l.found.encoded = bytes.Clone(encoded)
		slot.Store(l.found)
	}
	return nil
}

// parseOnce returns the result of parse for the frame's entries. It reuses the result of any follower that has parsed
// them with the same value of verify.
func (s *sharedFrame) parseOnce(parse EntryParser, verify bool) parseResult {
	slot := &s.parsed
	if verify {
		slot = &s.verified
	}
	if cached := slot.Load(); cached != nil {
		return *cached
	}

	var fresh parseResult
	fresh.parsed, fresh.valid, fresh.invalidErr = parse(s.frame.Entries, verify)
	slot.Store(&fresh)
	return fresh
}
