package report

import (
	"strings"
	"testing"
)

func TestReport_DescribesFault(t *testing.T) {
	t.Parallel()
	r := &Report{Regions: 4}
	many := strings.Fields("a-1 a-2 a-3 a-4 a-5 a-6 a-7")
	for want, fault := range map[string]Fault{
		"delay 250ms":                      {DelayMS: 250},
		"7 nodes in region a":              {Target: "all", Nodes: many, Regions: []string{"a"}},
		"region b cut off from the others": {Name: "halves", Regions: []string{"b"}},
	} {
		if got := r.Describe(fault); got != want {
			t.Errorf("Describe(%+v) = %q, want %q", fault, got, want)
		}
	}
}
