package api

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// checkTable compares a table in a document with the one that the code gives. With -rewrite, it updates the document.
func checkTable(t *testing.T, path, name, want string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	begin, end := "<!-- "+name+": written by node/api/docs_test.go -->\n", "<!-- end of "+name+" -->"
	head, rest, ok1 := strings.Cut(string(text), begin)
	old, tail, ok2 := strings.Cut(rest, end)
	switch {
	case !ok1 || !ok2:
		t.Errorf("%s lacks the lines %q and %q", path, begin, end)
	case old == want:
	case !*rewrite:
		t.Errorf("the table of %s in %s is out of date; run: go test ./node/api -rewrite", name, path)
	default:
		if err := os.WriteFile(path, []byte(head+begin+want+end+tail), 0o644); err != nil {
			t.Error(err)
		}
	}
}

func TestEndpointsDocument(t *testing.T) {
	s, err := New(struct{ Backend }{}, Config{Registry: prometheus.NewRegistry()})
	if err != nil {
		t.Fatal(err)
	}

	want := "| method and path | what it does | query parameters | role |\n| --- | --- | --- | --- |\n"
	for _, section := range s.sections() {
		want += "| **" + section.name + "** | | | |\n"
		for _, rt := range section.routes {
			var names []string
			for _, p := range rt.params {
				if p.in == inQuery && p.name != consistencyParam {
					names = append(names, "`"+p.name+"`")
				}
			}
			want += fmt.Sprintf("| `%s %s` | %s | %s | %v |\n",
				rt.method, strings.Replace(rt.path, "{path...}", "…", 1), rt.about, strings.Join(names, ", "), rt.role)
		}
	}

	checkTable(t, "../../docs/reference/http.md", "endpoints", want)
}
