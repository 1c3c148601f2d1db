package world

import (
	"strings"
	"testing"
	"time"
)

func TestMatrix(t *testing.T) {
	m, err := ReadMatrix(strings.NewReader("a,b,ms\nx,x,4\nx,y,10\ny,x,30\ny,y,2\n"))
	if err != nil {
		t.Fatal(err)
	}
	if x, y := m.OneWay("x", "y"), m.OneWay("x", "x"); x != 10*time.Millisecond || y != 2*time.Millisecond {
		t.Fatalf("one way %v and %v", x, y)
	}

	for _, bad := range []string{"h,h,h\nx,y,1\n", "h,h,h\nx,x,a\n", "h,h\nx,x\n", "h,h,h\nx,x,-1\n"} {
		if _, err := ReadMatrix(strings.NewReader(bad)); err == nil {
			t.Errorf("%q was taken", bad)
		}
	}
}
