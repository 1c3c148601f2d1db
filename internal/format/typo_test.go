package format

import "testing"

func TestIsTypo(t *testing.T) {
	for name, want := range map[string]bool{
		"refund": true, "refnud": true, "refunded": true, "fund": true,
		"refunding": false, "rebuild": false, "": false,
	} {
		if got := IsTypo(name, "refund"); got != want {
			t.Errorf("compared %q with refund: got %v, want %v", name, got, want)
		}
	}
}
