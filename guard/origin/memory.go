package origin

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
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
}

type head struct {
	Hashes      int    `json:"hashes"`
	Sources     uint16 `json:"sources"`
	Prompted    bool   `json:"prompted"`
	ReadOutside bool   `json:"read_outside"`
	Incomplete  bool   `json:"incomplete"`
	Alarm       string `json:"alarm,omitempty"`
}

type entry struct {
	origins Origin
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

// head assumes the worst if another program has damaged the part.
func (m *Memory) head() (stored head) {
	if data := m.part(headPart); len(data) > 0 && json.Unmarshal(data, &stored) != nil {
		return head{ReadOutside: true, Incomplete: true}
	}
	return stored
}

func (m *Memory) find(hash Hash) entry {
	for rest := m.part(hash.bucket()); len(rest) >= entryBytes; rest = rest[entryBytes:] {
		if Hash(binary.LittleEndian.Uint64(rest)) == hash {
			origins := Origin(rest[originsAt]) &^ copied
			return entry{origins: origins, source: binary.LittleEndian.Uint16(rest[sourceAt:])}
		}
	}
	return entry{}
}

// Learn adds an observation that was made with the memory's key. Learning it again changes nothing.
func (m *Memory) Learn(lesson *Observation) {
	head := m.head()
	changed := map[int][]byte{}
	added := 0
	for number, seen := range lesson.seen {
		if len(seen) == 0 {
			continue
		}
		old := m.part(number)
		if merged := merge(old, seen, head.Sources); !slices.Equal(merged, old) {
			changed[number] = merged
			added += (len(merged) - len(old)) / entryBytes
		}
	}

	room := HashesMax - head.Hashes
	if lesson.ofPerson {
		room += personReserve
	}
	fits := added <= max(room, 0)
	if fits {
		head.Hashes += added
		for number, merged := range changed {
			m.put(number, merged)
		}
	}
	if fits && len(changed) > 0 && lesson.Outside && head.Sources < sourcesMax {
		m.put(firstSourcePart+int(head.Sources), []byte(lesson.Source))
		head.Sources++
	}

	// Other text that is lost could only have turned noise into signal.
	head.Incomplete = head.Incomplete || (lesson.Outside && (lesson.Parts.Cut || !fits))
	head.ReadOutside = head.ReadOutside || lesson.Outside
	head.Prompted = head.Prompted || lesson.isPrompt
	head.Alarm = cmp.Or(head.Alarm, lesson.Alarm)

	encoded, _ := json.Marshal(head) // it can always be encoded
	m.put(headPart, encoded)
}

// merge returns a copy of a bucket with further origins and entries.
func merge(bucket []byte, seen map[Hash]Origin, source uint16) []byte {
	merged := slices.Clone(bucket[:len(bucket)-len(bucket)%entryBytes])
	missing := maps.Clone(seen)
	for stored := range slices.Chunk(merged, entryBytes) {
		hash := Hash(binary.LittleEndian.Uint64(stored))
		origins, isSeen := missing[hash]
		if !isSeen {
			continue
		}

		// A stranger's address does not become local because the agent writes it down and reads it again.
		if Origin(stored[originsAt])&(Prose|copied) == Prose|copied {
			origins &^= Local
		}

		if fresh := origins &^ Origin(stored[originsAt]); fresh&Prose != 0 {
			binary.LittleEndian.PutUint16(stored[sourceAt:], source)
		}
		stored[originsAt] |= byte(origins)
		delete(missing, hash)
	}

	for hash, origins := range missing {
		merged = binary.LittleEndian.AppendUint64(merged, uint64(hash))
		merged = append(merged, byte(origins))
		merged = binary.LittleEndian.AppendUint16(merged, source)
	}
	return merged
}
