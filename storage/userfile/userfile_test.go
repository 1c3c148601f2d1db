package userfile_test

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/bizra/bizra/storage/userfile"
	"github.com/bizra/bizra/test/kit/check"
)

func TestReadAll_ReturnsNoPartialFile(t *testing.T) {
	check.Must(userfile.ReadAll(strings.NewReader("1234"), "stdin", 4, "bundle"))
	for want, in := range map[string]io.Reader{
		"stdin exceeds the limit of 4 bytes": strings.NewReader("12345"),
		"read the bundle: timeout":           iotest.TimeoutReader(strings.NewReader("12")),
	} {
		if text, err := userfile.ReadAll(in, "stdin", 4, "bundle"); text != nil || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %q and %v, want only the error %q", text, err, want)
		}
	}
}
