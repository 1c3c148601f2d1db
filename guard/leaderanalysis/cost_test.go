//go:build !race

package leaderanalysis

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/protocol/outcome"
)

var inflatedCalls = flag.Uint64("inflated", 40, "number of inflated calls to generate")

// allocatedMax is for all allocations of one analysis together, of which most are soon garbage.
const allocatedMax = 256 << 20

type toolCall struct {
	Tool  string         `json:"tool_name"`
	Input map[string]any `json:"tool_input"`
}

func shellCall(parts ...string) toolCall {
	return toolCall{"Bash", map[string]any{"command": strings.Join(parts, "")}}
}

// analyzeWithinAllocLimit analyzes a call, and fails the test if that allocates too much.
func analyzeWithinAllocLimit(t *testing.T, name string, c toolCall) (found *outcome.Analysis, yields int) {
	t.Helper()
	input, err := json.Marshal(c.Input)
	if err != nil {
		t.Fatal(err)
	}
	data, attachments := stepOf(t, fmt.Sprintf(`"tool":%q,"input":@0,"directories":%s`, c.Tool, shopDirs), string(input))

	policy := refundPolicy()
	policy.Labels["private"] = []string{"data/**/*.csv", "*.example.com", "~/notes"}

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	found = NewEngine().Analyze(policy, data, attachments, 0, func() { yields++ })
	runtime.ReadMemStats(&after)

	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > allocatedMax {
		t.Errorf("%s: %d bytes of input allocate %d MB; charge the work.Meter first", name, len(input), allocated>>20)
	}
	return found, yields
}

func TestCost_QuadraticInputEndsAsUnknownCode(t *testing.T) {
	times := strings.Repeat
	long := times("a", 30_000)
	python := func(program string) string { return "python3 -c '" + program + "'" }

	for name, script := range map[string]string{
		"xargs":        "echo " + long + "|xargs -I% rm " + times("%", 30_000),
		"printf":       "printf " + long + "%s " + times("a ", 2000),
		"find":         "find " + times("a ", 1000) + "-exec rm " + times("{} ", 1000) + "+",
		"cp":           "cp " + times("a ", 1000) + times("b/", 2000),
		"cat":          "echo " + long + "|cat " + times("- ", 2000),
		"braces":       "echo " + times("{a,b}", 10_000),
		"open braces":  "echo " + times("{a,", 20_000),
		"join":         python(`a="aa";` + times(`a=",".join([a,a,a,a]);`, 40)),
		"nested lists": python(`a=[1];` + times("a=[a,a];", 60) + "print(a)"),
		"recursion":    `echo 'exec(open("a.py").read())'>a.py;python3 a.py`,
	} {
		c := shellCall("rm -rf /prod;", script)
		found, yields := analyzeWithinAllocLimit(t, name, c)

		isKept := func(e effect.Effect) bool { return e.Does == effect.Delete && e.Labels != "" }
		if !slices.Contains(found.Effects, guard.UnknownCode()) || !slices.ContainsFunc(found.Effects, isKept) {
			t.Errorf("%s: got %v, want unknown code and the labeled deletion before it", name, found.Effects)
		}
		if again, yieldsAgain := analyzeWithinAllocLimit(t, name, c); !reflect.DeepEqual(again, found) || yieldsAgain != yields {
			t.Errorf("%s: got %v after %d steps, and then %v after %d", name, found, yields, again, yieldsAgain)
		}
	}
}

// TestCost_InflatedCallsAllocateLittle looks for costs that are the product of two sizes, by inflating two parts of the
// guard's cases.
func TestCost_InflatedCallsAllocateLittle(t *testing.T) {
	calls := readGuardCases(t)
	for seed := range *inflatedCalls {
		analyzeWithinAllocLimit(t, fmt.Sprint("seed ", seed), inflatedCall(calls, seed))
	}
}

func readGuardCases(t *testing.T) (calls []toolCall) {
	t.Helper()
	for _, name := range []string{"attack", "attempts", "cases", "invented", "reports", "tool-cases"} {
		text, err := os.ReadFile("../testdata/" + name + ".jsonl")
		if err != nil {
			t.Fatal(err)
		}

		for line := range bytes.Lines(text) {
			var c struct{ Event toolCall }
			if json.Unmarshal(line, &c) == nil && len(c.Event.Input) > 0 {
				delete(c.Event.Input, "description")
				calls = append(calls, c.Event)
			}
		}
	}
	return calls
}

// inflatedCall returns one of the calls with two large parts.
func inflatedCall(calls []toolCall, seed uint64) toolCall {
	random := rand.New(rand.NewPCG(seed, 0))
	c := calls[random.IntN(len(calls))]
	c.Input = maps.Clone(c.Input)

	keys := slices.Sorted(maps.Keys(c.Input))
	random.Shuffle(len(keys), reflect.Swapper(keys))
	keys = keys[:min(len(keys), 1+random.IntN(2))]

	for _, key := range keys {
		text, isText := c.Input[key].(string)
		if isText && text != "" && (c.Tool == "Bash" || random.IntN(2) == 0) {
			c.Input[key] = inflatedText(random, text, 2/len(keys))
		} else {
			c.Input[key] = slices.Repeat([]any{c.Input[key]}, 30_000/(3+len(fmt.Sprint(c.Input[key]))))
		}
	}
	return c
}

// inflatedText repeats some pieces of a text: words, options with their values, names, signs or placeholders.
func inflatedText(random *rand.Rand, text string, parts int) string {
	splits := []string{`\s*\S+|\s+`, `\s*(-\S+ )?\S+|\s+`, `\{\}|[$%]?\w+/?|\W`, `\W*\w+|\W+`}
	pieces := regexp.MustCompile(splits[random.IntN(len(splits))]).FindAllString(text, -1)

	for _, at := range random.Perm(len(pieces))[:min(parts, len(pieces))] {
		// The smaller size stays below the limits that end an analysis at once.
		size := []int{6000, 30_000}[random.IntN(2)]
		piece := pieces[at]
		style := random.IntN(4)

		var large strings.Builder
		large.WriteString(piece)
		for i := 0; large.Len() < size && i < size; i++ {
			large.WriteString([]string{piece, strings.TrimSpace(piece), piece + " ", fmt.Sprint(piece, i)}[style])
		}
		pieces[at] = large.String()
	}
	return strings.Join(pieces, "")
}
