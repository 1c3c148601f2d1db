package workload

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"os"
	"strings"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/go/client"
)

// Call is a tool call whose input goes to the region.
type Call struct {
	Tool               string
	Input, Directories pci.Value
}

// MovedTo returns the call's input as JSON, with the paths of another project and home.
func (c Call) MovedTo(to client.Directories) string {
	var moves []string
	for _, move := range [][2]string{{"project", to.Project}, {"home", to.Home}} {
		if from := c.Directories.At(move[0]).String(); from != "" {
			moves = append(moves, from, move[1])
		}
	}
	return strings.NewReplacer(moves...).Replace(c.Input.Canonical())
}

// Calls is a list of calls that sessions make in a circle.
type Calls []Call

// Step returns call n of a session, as the SDK sends it by default: with its input and directories, without effects,
// and with the result of the previous call. Each session starts at another place in the list.
func (c Calls) Step(id string, n int, head string) Step {
	start := int(crc32.ChecksumIEEE([]byte(id)) >> 2)
	call := c[(start+n)%len(c)]

	data := map[string]any{"session": id, "tool": call.Tool, "input": call.Input, "directories": call.Directories}
	if n > 0 {
		data["previous"] = "done"
	}
	return Step{Action: action.SessionTransition, Head: head, Data: data}
}

// LoadCalls reads a file in which each line is a JSON object with tool, input and directories. The default rules must
// allow all of them. If path is "", it returns a made-up sample of a coding agent's work.
func LoadCalls(path string) (calls Calls, err error) {
	text := sampleCalls()
	if path != "" {
		if text, err = os.ReadFile(path); err != nil { //nolint:gosec // the user names the file
			return nil, fmt.Errorf("read the calls: %w", err)
		}
	}

	for line := range bytes.Lines(text) {
		value, err := pci.Parse(line, pci.Limits{})
		if err != nil {
			return nil, fmt.Errorf("line %d of %s: %w", len(calls)+1, path, err)
		}
		calls = append(calls, Call{value.At("tool").String(), value.At("input"), value.At("directories")})
	}

	if len(calls) == 0 {
		return nil, fmt.Errorf("%s has no calls", path)
	}
	return calls, nil
}

func sampleCalls() (lines []byte) {
	const (
		project = "/home/ada/shop"
		file    = project + "/internal/cart/total.go"
		code    = "// Total returns the price of all items in cents.\nfunc (c *Cart) Total() (int64, error) {\n" +
			"\tvar sum int64\n\tfor _, item := range c.items {\n\t\tprice, err := c.prices.Find(item.ID)\n" +
			"\t\tif err != nil {\n\t\t\treturn 0, fmt.Errorf(\"find the price of %s: %w\", item.ID, err)\n\t\t}\n" +
			"\t\tsum += price * item.Count\n\t}\n\treturn sum, nil\n}\n"
	)

	type object = map[string]any
	add := func(tool string, input object) {
		folders := object{"dir": project, "project": project, "home": "/home/ada"}
		line, _ := json.Marshal(object{"tool": tool, "input": input, "directories": folders}) // these types cannot fail
		lines = append(append(lines, line...), '\n')
	}

	add("Grep", object{"pattern": `func \(c \*Cart\)`, "path": project, "output_mode": "content"})
	add("Read", object{"file_path": file})
	add("Bash", object{"command": "git log --oneline -10 && git diff --stat main", "description": "Show changes"})
	add("Read", object{"file_path": project + "/internal/cart/total_test.go", "offset": 40, "limit": 80})
	add("Edit", object{"file_path": file, "old_string": code, "new_string": code + code})
	add("Bash", object{"command": "cd " + project + " && go test ./... 2>&1 | tail -30", "description": "Run tests"})
	add("Read", object{"file_path": project + "/docs/prices.md"})
	add("Write", object{"file_path": project + "/internal/cart/tax.go", "content": strings.Repeat(code, 8)})
	add("Edit", object{"file_path": project + "/README.md", "old_string": "in euros", "new_string": "in cents"})
	add("Bash", object{"command": `git add internal && git commit -m "Add the tax to the total"`})
	return lines
}
