package ui

import (
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestSplit_KeepsNumbersAndOperandsInPlace(t *testing.T) {
	check.E2E(t)
	const dana, ron = "\u05d3\u05e0\u05d4", "\u05e8\u05d5\u05df"
	isolated := func(pieces []piece) (texts []string) {
		for _, p := range pieces {
			if p.RTL {
				texts = append(texts, p.Text)
			}
		}
		return texts
	}

	shares := dana + " 10, " + ron + " 9000"
	check.Equal(t, isolated(splitValue(shares)), []string{shares})
	check.Equal(t, isolated(splitCommand(`pay split="`+shares+`"`, "")), []string{`"` + shares + `"`})
	check.Equal(t, isolated(splitCommand("mv "+dana+" "+ron, "")), []string{dana, ron})
}
