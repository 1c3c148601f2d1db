package attachmentstore_test

import (
	"reflect"
	"testing"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCount_PredictsErasure(t *testing.T) {
	s := openStore(t, t.TempDir())
	first, other := newRecord(3, "letters", "ada", "one"), newRecord(9, "", "bob", "other")
	mustAppend(t, s, first, newRecord(7, "letters", "ada", "three"), other)
	mustAppend(t, s, first)

	expect := func(erasure entry.Erasure, want attachmentstore.Count) {
		t.Helper()
		got, err := s.Count(t.Context(), erasure)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%+v covers %+v (%v), want %+v", erasure, got, err, want)
		}
	}

	both := attachmentstore.Count{Attachments: 2, Bytes: 8, First: 3, Last: 7}
	expect(entry.Erasure{Session: "letters"}, both)
	expect(entry.Erasure{Agent: "ada"}, both)
	expect(entry.Erasure{Session: "letter"}, attachmentstore.Count{})

	mistyped := [32]byte{1}
	expect(entry.Erasure{Attachments: [][32]byte{mistyped, other.Attachment.Sum()}},
		attachmentstore.Count{Attachments: 1, Bytes: 5, First: 9, Last: 9, Unknown: [][32]byte{mistyped}})

	_, err := s.Erase([]entry.Erasure{{Session: "letters", Index: 10}}, 0)
	check.NoError(t, err)
	expect(entry.Erasure{Session: "letters"}, attachmentstore.Count{Erased: 2})
}
