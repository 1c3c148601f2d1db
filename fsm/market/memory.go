package market

import (
	"cmp"
	"maps"
	"slices"
)

type memory struct {
	head         Head
	bootstrapped bool
	holders      map[string]Holder
	licences     map[int64]Licence
}

// NewInMemory creates an empty store in memory, for tests and simulations. Its methods never fail.
func NewInMemory() Store {
	return &memory{holders: map[string]Holder{}, licences: map[int64]Licence{}}
}

func (s *memory) Head() (Head, bool, error) { return s.head, s.bootstrapped, nil }

func (s *memory) PutHead(h Head) error {
	s.head, s.bootstrapped = h, true
	return nil
}

func (s *memory) Holder(owner string) (Holder, bool, error) {
	h, found := s.holders[owner]
	return h, found, nil
}

func (s *memory) PutHolder(h Holder) error {
	s.holders[h.Owner] = h
	return nil
}

func (s *memory) DeleteHolder(owner string) error {
	delete(s.holders, owner)
	return nil
}

func (s *memory) Holders(visit func(Holder) error) error { return visitAll(s.holders, visit) }

func (s *memory) Licence(number int64) (Licence, bool, error) {
	l, found := s.licences[number]
	return l, found, nil
}

func (s *memory) Licences(visit func(Licence) error) error { return visitAll(s.licences, visit) }

func (s *memory) PutLicence(l Licence) error {
	s.licences[l.Number] = l
	return nil
}

func (s *memory) DeleteLicence(number int64) error {
	delete(s.licences, number)
	return nil
}

// visitAll visits records in the order of their keys, until visit returns an error.
func visitAll[K cmp.Ordered, V any](records map[K]V, visit func(V) error) error {
	for _, key := range slices.Sorted(maps.Keys(records)) {
		if err := visit(records[key]); err != nil {
			return err
		}
	}
	return nil
}
