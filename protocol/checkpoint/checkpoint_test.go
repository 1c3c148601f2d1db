package checkpoint_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/merkle"
)

func TestBody_Format(t *testing.T) {
	zeros := strings.Repeat("A", 41)
	want := "test/a\n7\nAQ" + zeros + "=\nstate Ag" + zeros + "=\ntime 1772452800000\nfederation 3 BA" + zeros + "=\n"
	c := newCheckpoint()
	if got := string(c.Body()); got != want {
		t.Fatalf("body %q, want %q", got, want)
	}
	if c.Region() != "a" || c.Federation() != "test" || checkpoint.OriginLine("test", "a") != c.OriginLine {
		t.Errorf("region %q of federation %q", c.Region(), c.Federation())
	}
}

func TestBody_RoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		name := rapid.StringMatching(`[a-z0-9.-]{1,63}`)
		hash := func() [32]byte { return [32]byte(rapid.SliceOfN(rapid.Byte(), 32, 32).Draw(t, "hash")) }
		c := checkpoint.Checkpoint{
			OriginLine:     name.Draw(t, "federation") + "/" + name.Draw(t, "region"),
			Size:           rapid.Int64Range(1, merkle.SizeMax).Draw(t, "size"),
			Root:           hash(),
			State:          hash(),
			TimeMillis:     rapid.Int64Range(0, 1<<53).Draw(t, "time"),
			Document:       rapid.Int64Range(1, 1<<53).Draw(t, "document"),
			DocumentDigest: hash(),
		}

		got, err := checkpoint.ParseBody(c.Body())
		if err != nil || *got != c {
			t.Fatalf("read %+v as %+v: %v", c, got, err)
		}
	})
}

func TestParseBody_EnforcesLimits(t *testing.T) {
	long := strings.Repeat("n", 63)
	for _, tt := range []struct {
		name   string
		change func(*checkpoint.Checkpoint)
		ok     bool
	}{
		{"as it is", func(*checkpoint.Checkpoint) {}, true},
		{"longest of everything", func(c *checkpoint.Checkpoint) {
			c.OriginLine = long + "/" + long
			c.Size = merkle.SizeMax
			c.TimeMillis = 1 << 53
			c.Document = 1 << 53
		}, true},
		{"a name that is one byte too long", func(c *checkpoint.Checkpoint) { c.OriginLine = long + "n/a" }, false},
		{
			"a region's name that is one byte too long", func(c *checkpoint.Checkpoint) { c.OriginLine = "test/n" + long },
			false,
		},
		{"no region", func(c *checkpoint.Checkpoint) { c.OriginLine = "test" }, false},
		{"two slashes", func(c *checkpoint.Checkpoint) { c.OriginLine = "test/a/b" }, false},
		{"a generation", func(c *checkpoint.Checkpoint) { c.OriginLine = "test/a/2" }, true},
		{"the first generation", func(c *checkpoint.Checkpoint) { c.OriginLine = "test/a/1" }, false},
		{"a generation in another form", func(c *checkpoint.Checkpoint) { c.OriginLine = "test/a/02" }, false},
		{"a generation and more", func(c *checkpoint.Checkpoint) { c.OriginLine = "test/a/2/3" }, false},
		{"a name with a space", func(c *checkpoint.Checkpoint) { c.OriginLine = "te st/a" }, false},
		{"no entries", func(c *checkpoint.Checkpoint) { c.Size = 0 }, false},
		{"one entry", func(c *checkpoint.Checkpoint) { c.Size = 1 }, true},
		{"one entry too many", func(c *checkpoint.Checkpoint) { c.Size = merkle.SizeMax + 1 }, false},
		{"before 1970", func(c *checkpoint.Checkpoint) { c.TimeMillis = -1 }, false},
		{"in 1970", func(c *checkpoint.Checkpoint) { c.TimeMillis = 0 }, true},
		{"a time too late", func(c *checkpoint.Checkpoint) { c.TimeMillis = 1<<53 + 1 }, false},
		{"document 0", func(c *checkpoint.Checkpoint) { c.Document = 0 }, false},
		{"a document too late", func(c *checkpoint.Checkpoint) { c.Document = 1<<53 + 1 }, false},
	} {
		c := newCheckpoint()
		tt.change(c)
		if _, err := checkpoint.ParseBody(c.Body()); (err == nil) != tt.ok || (err != nil && !errors.Is(err, checkpoint.ErrBody)) {
			t.Errorf("%s: error %v", tt.name, err)
		}
		if _, err := checkpoint.Sign(c, fsmtest.Key("a-log")); (err == nil) != tt.ok {
			t.Errorf("%s: signed with error %v", tt.name, err)
		}
	}
}

func TestParseBody_RejectsNonCanonicalForms(t *testing.T) {
	body := string(newCheckpoint().Body())
	for name, text := range map[string]string{
		"nothing":                  "",
		"no last newline":          strings.TrimSuffix(body, "\n"),
		"a line more":              body + "x\n",
		"an empty line more":       body + "\n",
		"a line less":              body[:strings.LastIndex(body, "federation")],
		"a sign before the size":   strings.Replace(body, "\n7\n", "\n+7\n", 1),
		"a zero before the size":   strings.Replace(body, "\n7\n", "\n07\n", 1),
		"two spaces":               strings.Replace(body, "time ", "time  ", 1),
		"lines in another order":   swapLines(body, 3, 4),
		"carriage returns":         strings.ReplaceAll(body, "\n", "\r\n"),
		"root in URL base64":       strings.Replace(body, "AQAA", "AQ-A", 1),
		"root without padding":     strings.Replace(body, "A=\nstate", "A\nstate", 1),
		"root with trailing bits":  strings.Replace(body, "A=\nstate", "B=\nstate", 1),
		"no digest of a document":  strings.Replace(body, " 3 BA", " 3", 1),
		"a digest one byte longer": strings.Replace(body, "A=\ntime", "AA\ntime", 1),
		"beyond the limit":         body + strings.Repeat("x", checkpoint.BodyBytesMax),
	} {
		if text == body {
			t.Fatalf("%s: the case changes nothing", name)
		}
		if _, err := checkpoint.ParseBody([]byte(text)); !errors.Is(err, checkpoint.ErrBody) {
			t.Errorf("%s: error %v", name, err)
		}
	}
}

func swapLines(text string, i, j int) string {
	lines := strings.Split(text, "\n")
	lines[i], lines[j] = lines[j], lines[i]
	return strings.Join(lines, "\n")
}

func FuzzParseBody(f *testing.F) {
	f.Add(newCheckpoint().Body())
	f.Add([]byte("test/a\n1\n\nstate \ntime 0\nfederation 1 \n"))
	f.Fuzz(func(t *testing.T, body []byte) {
		c, err := checkpoint.ParseBody(body)
		if err == nil && !bytes.Equal(c.Body(), body) {
			t.Fatalf("%q and %q are the same checkpoint", body, c.Body())
		}
	})
}
