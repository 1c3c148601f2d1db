package market

import (
	"cmp"
	"maps"
	"slices"
)

type memoryStore struct {
	head         Head
	bootstrapped bool
	holders      map[string]Holder
	licenses     map[int64]License
}

// NewInMemory returns an empty in-memory [Store] for tests and simulations. Its methods never fail.
func NewInMemory() Store {
	return &memoryStore{holders: map[string]Holder{}, licenses: map[int64]License{}}
}

func (s *memoryStore) Head() (Head, bool, error) { return s.head, s.bootstrapped, nil }

func (s *memoryStore) PutHead(h Head) error {
	s.head = h
	s.bootstrapped = true
	return nil
}

func (s *memoryStore) Holder(owner string) (Holder, bool, error) {
	h, found := s.holders[owner]
	return h, found, nil
}

func (s *memoryStore) PutHolder(h Holder) error {
	s.holders[h.Owner] = h
	return nil
}

func (s *memoryStore) DeleteHolder(owner string) error {
	delete(s.holders, owner)
	return nil
}

func (s *memoryStore) Holders(visit func(Holder) error) error { return visitAll(s.holders, visit) }

func (s *memoryStore) License(number int64) (License, bool, error) {
	l, found := s.licenses[number]
	return l, found, nil
}

func (s *memoryStore) Licenses(visit func(License) error) error { return visitAll(s.licenses, visit) }

func (s *memoryStore) PutLicense(l License) error {
	s.licenses[l.Number] = l
	return nil
}

func (s *memoryStore) DeleteLicense(number int64) error {
	delete(s.licenses, number)
	return nil
}

// visitAll calls visit for each record in key order, and stops at the first error.
func visitAll[K cmp.Ordered, V any](records map[K]V, visit func(V) error) error {
	for _, key := range slices.Sorted(maps.Keys(records)) {
		if err := visit(records[key]); err != nil {
			return err
		}
	}
	return nil
}
