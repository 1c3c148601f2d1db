package terminal

import (
	"strings"
	"testing"
)

// TestTable_FitsWidth prints long cells at several widths.
func TestTable_FitsWidth(t *testing.T) {
	for _, width := range []int{0, 40, 80, 120, 400} {
		tab := Table{Main: 1}
		tab.Add("FOLDER", "COMMAND", "RULE")
		tab.Add("~/shop", strings.Repeat("ü command ", 20), "uncommitted-work")
		tab.Fit(width)
		out := tab.Text()
		longest := longestLine(out)
		if width == 0 && !strings.Contains(out, "COMMAND"+strings.Repeat(" ", paddedMax-len("COMMAND"))+ColumnGap+"RULE") {
			t.Errorf("a long command pushes the other columns away:\n%s", out)
		}
		if whole := width == 0 || width == 400; whole == strings.Contains(out, "…") || !whole && longest != width {
			t.Errorf("width %d: the longest line has %d characters:\n%s", width, longest, out)
		}
	}
	for _, c := range []struct{ path, want string }{
		{"~/shop", "~/shop"},
		{"~/code/customers/northwind/api", "…/northwind/api"},
		{"/" + strings.Repeat("x", 30), "…" + strings.Repeat("x", 19)},
	} {
		if got := TruncatePath(c.path, 20); got != c.want {
			t.Errorf("%s: %q, want %q", c.path, got, c.want)
		}
	}
}
