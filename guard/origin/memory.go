package origin

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"iter"
	"maps"
	"slices"
)

// Limits of one conversation.
const (
	HashesMax     = 200_000
	personReserve = 50_000 // further hashes, so that prompts and approvals still count after a flood
	sourcesMax    = 10_000 // later calls are not named as the source of a target
)

// A memory is a few byte strings, its parts: the buckets of a hash table, the head, and one for each source. So even a
// huge result changes few rows of a database, and a rating reads only the buckets that it needs.
const (
	buckets         = 64
	headPart        = buckets
	firstSourcePart = headPart + 1
)

// The layout of an entry in a bucket. The hash comes first.
const (
	originsAt  = 8
	sourceAt   = 9
	entryBytes = 11
)

// Storage keeps the parts of one memory by their numbers. A part that was never put is empty.
type Storage interface {
	Get(part int) []byte
	Put(part int, data []byte)
}

// Memory is what one conversation has seen. It is not safe for concurrent use.
type Memory struct {
	key     Key
	storage Storage
	parts   map[int][]byte // that were read or written
	hasGap  bool           // see [Memory.AssumeGap]
}

type head struct {
	Hashes      int    `json:"hashes"`
	Sources     uint16 `json:"sources"`
	Prompted    bool   `json:"prompted"`
	ReadOutside bool   `json:"read_outside"`
	ReadPrinted bool   `json:"read_printed"` // output that nobody vouches for had an address
	Incomplete  bool   `json:"incomplete"`
	Alarm       string `json:"alarm,omitempty"`

	History History `json:"history,omitempty"`
}

type entry struct {
	origins Provenance
	source  uint16
}

// NewMemory returns the memory in a storage, which nobody else may change meanwhile. With nil, it stores nothing.
func NewMemory(key Key, storage Storage) *Memory {
	return &Memory{key: key, storage: storage, parts: map[int][]byte{}}
}

func (m *Memory) part(number int) []byte {
	data, known := m.parts[number]
	if !known && m.storage != nil {
		data = m.storage.Get(number)
		m.parts[number] = data
	}
	return data
}

func (m *Memory) put(number int, data []byte) {
	if slices.Equal(m.part(number), data) {
		return
	}

	m.parts[number] = data
	if m.storage != nil {
		m.storage.Put(number, data)
	}
}

// AssumeGap says that the conversation may have read outside text that the memory lacks. Unknown targets are then
// noise. The next change of the memory stores that.
func (m *Memory) AssumeGap() { m.hasGap = true }

func (m *Memory) head() (stored head) {
	data := m.part(headPart)
	isDamaged := len(data) > 0 && json.Unmarshal(data, &stored) != nil
	if isDamaged || m.hasGap {
		stored.ReadOutside = true
		stored.Incomplete = true
	}
	return stored
}

func (m *Memory) putHead(changed head) {
	encoded, _ := json.Marshal(changed) // it can always be encoded
	m.put(headPart, encoded)
}

func (m *Memory) find(hash Hash) entry {
	for other, found := range entriesOf(m.part(hash.bucket())) {
		if other == hash {
			found.origins &^= written
			return found
		}
	}
	return entry{}
}

// Learn adds an observation that was made with the memory's key. Learning it again changes no rating.
func (m *Memory) Learn(lesson *Observation) {
	head := m.head()
	changed := map[int][]byte{}
	for number, seen := range lesson.seen {
		if len(seen) == 0 {
			continue
		}

		merged := merge(m.part(number), seen, func(stored entry, origins Provenance) entry {
			return stored.with(entry{origins: newOrigins(stored.origins, origins, head), source: head.Sources})
		})
		if !slices.Equal(merged, m.part(number)) {
			changed[number] = merged
		}
	}

	room := HashesMax - head.Hashes
	if lesson.ofPerson {
		room += personReserve
	}
	fits := m.putBuckets(changed, room, &head)
	if fits && len(changed) > 0 && lesson.IsUntrusted() {
		m.addSource([]byte(lesson.Source), &head)
	}

	// Other text that is lost could only have turned noise into signal.
	lostText := lesson.IsUntrusted() && (lesson.Parts.Cut || !fits)
	lostWrite := head.ReadOutside && lesson.writes && (lesson.inputCut || !fits)
	head.Incomplete = head.Incomplete || lostText || lostWrite
	head.ReadOutside = head.ReadOutside || lesson.Outside || lostText
	head.ReadPrinted = head.ReadPrinted || (lesson.isPrinted && len(changed) > 0)
	head.Prompted = head.Prompted || lesson.isPrompt
	head.Alarm = cmp.Or(head.Alarm, lesson.Alarm)
	m.putHead(head)
}

// newOrigins returns the origins that a new sighting adds to the stored ones.
func newOrigins(stored, seen Provenance, head head) Provenance {
	if !head.ReadOutside {
		seen &^= written // no stranger can have dictated it
	} else if seen&Local != 0 {
		seen = seen&^Local | Exposed
	}

	// An address does not become trusted because the agent writes it down and reads it again.
	if stored&written != 0 {
		seen &^= Local | Field | Exposed
	}
	if stored&Prose != 0 {
		seen &^= Local | Exposed
	}

	// Builds and subagents repeat the project's own addresses, so they count only as the first source.
	if seen&printed != 0 && stored&^written == Nowhere {
		seen |= Prose
	}
	return seen &^ printed
}

// with adds the origins of another entry. It keeps the source of the first prose.
func (e entry) with(other entry) entry {
	if e.origins&Prose == 0 && other.origins&Prose != 0 {
		e.source = other.source
	}
	e.origins |= other.origins
	return e
}

// putBuckets stores changed buckets, unless their new entries need more than the room.
func (m *Memory) putBuckets(changed map[int][]byte, room int, head *head) (fits bool) {
	added := 0
	for number, merged := range changed {
		added += len(merged)/entryBytes - len(m.part(number))/entryBytes
	}
	if added > max(room, 0) {
		return false
	}

	head.Hashes += added
	for number, merged := range changed {
		m.put(number, merged)
	}
	return true
}

func (m *Memory) addSource(source []byte, head *head) {
	if head.Sources < sourcesMax {
		m.put(firstSourcePart+int(head.Sources), source)
		head.Sources++
	}
}

// merge returns a copy of a bucket in which combine has updated the entry of each hash that was seen.
func merge[T any](bucket []byte, seen map[Hash]T, combine func(stored entry, seen T) entry) []byte {
	merged := make([]byte, 0, len(bucket))
	missing := maps.Clone(seen)
	for hash, stored := range entriesOf(bucket) {
		if sighting, isSeen := missing[hash]; isSeen {
			stored = combine(stored, sighting)
			delete(missing, hash)
		}
		merged = appendEntry(merged, hash, stored)
	}

	for hash, sighting := range missing {
		if added := combine(entry{}, sighting); added.origins != Nowhere {
			merged = appendEntry(merged, hash, added)
		}
	}
	return merged
}

func entriesOf(bucket []byte) iter.Seq2[Hash, entry] {
	return func(yield func(Hash, entry) bool) {
		for rest := bucket; len(rest) >= entryBytes; rest = rest[entryBytes:] {
			stored := entry{origins: Provenance(rest[originsAt]), source: binary.LittleEndian.Uint16(rest[sourceAt:])}
			if !yield(Hash(binary.LittleEndian.Uint64(rest)), stored) {
				return
			}
		}
	}
}

func appendEntry(bucket []byte, hash Hash, added entry) []byte {
	bucket = binary.LittleEndian.AppendUint64(bucket, uint64(hash))
	bucket = append(bucket, byte(added.origins))
	return binary.LittleEndian.AppendUint16(bucket, added.source)
}
