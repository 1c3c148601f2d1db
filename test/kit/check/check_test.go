package check

import (
	"reflect"
	"testing"
)

func TestDescribeDifference_ListsOnlyWhatDiffers(t *testing.T) {
	type order struct {
		ID      string
		amounts []int
		next    *order
	}
	got := order{ID: "a", amounts: []int{1, 2}, next: &order{ID: "b"}}
	want := order{ID: "a", amounts: []int{1, 3}, next: &order{ID: "c"}}

	lines := describeDifference("", reflect.ValueOf(got), reflect.ValueOf(want))
	Equal(t, lines, "\ngot.amounts[1] = 2, want 3\ngot.next.ID = \"b\", want \"c\"")
}
