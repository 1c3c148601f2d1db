package terminal

import (
	"testing"
)

func TestWrapHelp(t *testing.T) {
	got := WrapHelp("A first line that is\njoined with the second.\n\n  - an item that is long\n    and goes on\n  - another\n\nExamples:\n  bizra an --example that stays as long as it is\n\nFlags:\n      --key string   the key file to use here\n", 30)
	want := "A first line that is joined\nwith the second.\n\n  - an item that is long and\n    goes on\n  - another\n\nExamples:\n  bizra an --example that stays as long as it is\n\nFlags:\n      --key string   the key file to use\n                     here\n"
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
