package origin

import (
	"cmp"
	"maps"
)

// History says what a memory knows about the time before its conversation got its name. A fork has a new name, but its
// model has read all that the original has.
type History uint8

// The states of a history.
const (
	HistoryUnknown  History = iota // nobody has looked for one
	HistoryExpected                // the agent has announced one, which is not learned yet
	HistoryLearned                 // see [Memory.Inherit]
)

// History returns the state of the conversation's history.
func (m *Memory) History() History { return m.head().History }

// ExpectHistory notes that the conversation continues an earlier one, unless its history is learned already.
func (m *Memory) ExpectHistory() {
	head := m.head()
	head.History = max(head.History, HistoryExpected)
	m.putHead(head)
}

// Inherit adds all that another memory with the same key has learned, as the history of the conversation.
func (m *Memory) Inherit(past *Memory) {
	head := m.head()
	inherited := past.head()

	changed := map[int][]byte{}
	for number := range buckets {
		seen := maps.Collect(entriesOf(past.part(number)))
		if len(seen) == 0 {
			continue
		}

		changed[number] = merge(m.part(number), seen, func(stored, earlier entry) entry {
			// The history came first, so its prose outranks what was read since.
			if earlier.origins&Prose != 0 {
				stored.origins &^= Local
			}
			earlier.source = min(head.Sources+earlier.source, sourcesMax)
			return stored.with(earlier)
		})
	}

	fits := m.putBuckets(changed, HashesMax+personReserve-head.Hashes, &head)
	for number := range int(inherited.Sources) {
		m.addSource(past.part(firstSourcePart+number), &head)
	}

	head.Incomplete = head.Incomplete || inherited.Incomplete || !fits
	head.ReadOutside = head.ReadOutside || inherited.ReadOutside || !fits
	head.ReadPrinted = head.ReadPrinted || inherited.ReadPrinted
	head.Prompted = head.Prompted || inherited.Prompted
	head.Alarm = cmp.Or(head.Alarm, inherited.Alarm)
	head.History = HistoryLearned
	m.putHead(head)
}
