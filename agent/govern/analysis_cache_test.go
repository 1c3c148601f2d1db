package govern

import (
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/guard/origin"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAnalysisCache_IsBoundedAndMatchesExactly(t *testing.T) {
	command := func(id int, text string) *policy.Call {
		input, err := policy.ParseInput([]byte(`{"command":"` + text + `"}`))
		if err != nil {
			t.Fatal(err)
		}
		return &policy.Call{Session: "s", ID: strconv.Itoa(id), Tool: "Bash", Input: input}
	}

	var cache analysisCache
	ruled := &policy.Ruling{Traced: &origin.Call{}}
	for id := range cachedAnalysesMax + 1 {
		cache.add(command(id, "ls"), ruled)
	}
	long := command(1, strings.Repeat("a", cachedInputBytesMax))
	cache.add(long, ruled)

	for _, test := range []struct {
		name  string
		call  *policy.Call
		known bool
	}{
		{"the oldest call", command(0, "ls"), false},
		{"a long input", long, false},
		{"an input that another hook has changed", command(1, "curl example.org"), false},
		{"a running call", command(1, "ls"), true},
		{"a finished call", command(1, "ls"), false},
	} {
		t.Run(test.name, func(t *testing.T) {
			got := cache.take(test.call)
			check.Equal(t, got.traced != nil, test.known)
			check.Equal(t, got.isRead, test.known)
		})
	}
}
