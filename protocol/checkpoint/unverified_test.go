package checkpoint_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/checkpoint"
)

func TestParseVerified(t *testing.T) {
	want := checkpoint.Checkpoint{OriginLine: "acme/federation", Size: 7, TimeMillis: 1, Document: 12}
	signed, err := checkpoint.Sign(&want, fsmtest.Key("log"))
	if err != nil {
		t.Fatal(err)
	}

	if got, err := checkpoint.ParseVerified(signed); err != nil || *got != want {
		t.Errorf("ParseVerified = %+v, %v; want %+v", got, err, want)
	}
	if got := checkpoint.DocumentVersion(signed); got != want.Document {
		t.Errorf("DocumentVersion = %d, want %d", got, want.Document)
	}

	if _, err := checkpoint.ParseVerified(want.Body()); !errors.Is(err, checkpoint.ErrBody) {
		t.Errorf("ParseVerified of a body without signatures returned %v, want ErrBody", err)
	}
	if got := checkpoint.DocumentVersion(nil); got != 0 {
		t.Errorf("DocumentVersion(nil) = %d, want 0", got)
	}
}
