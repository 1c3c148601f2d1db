package attachment_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

// digestOf reads a digest from the fields of an object.
func digestOf(members []pci.Field) (d attachment.Digest, ok bool) {
	if len(members) != 3 {
		return attachment.Digest{}, false
	}
	entropy := members[0]
	length := members[1]
	sum := members[2]
	if entropy.Name != "entropy" || length.Name != "length" || sum.Name != "sha256" {
		return attachment.Digest{}, false
	}
	if !pci.DecodeHex(d.SHA256[:], sum.Value.String()) {
		return attachment.Digest{}, false
	}

	var whole, finite bool
	d.Length, whole = length.Value.Int64()
	d.Entropy, finite = entropy.Value.Float64()
	validLength := whole && d.Length >= 1 && d.Length <= attachment.TextBytesMax
	validEntropy := finite && d.Entropy >= 0 && d.Entropy <= 1
	if !validLength || !validEntropy {
		return attachment.Digest{}, false
	}
	return d, true
}

// walkDigests finds digests by visiting every value. It compares ParseDigest and In with that at each of them.
func walkDigests(t *testing.T, v pci.Value) (found []attachment.Digest) {
	want, isDigest := digestOf(v.Fields())
	if got, ok := attachment.ParseDigest(v); got != want || ok != isDigest {
		t.Fatalf("ParseDigest(%s) = %#v, %v; want %#v, %v", v.Canonical(), got, ok, want, isDigest)
	}

	if isDigest {
		found = append(found, want)
	}
	for _, field := range v.Fields() {
		found = append(found, walkDigests(t, field.Value)...)
	}
	for _, element := range v.Elems() {
		found = append(found, walkDigests(t, element)...)
	}

	if got := attachment.DigestsIn(v); !slices.Equal(got, found) {
		t.Fatalf("In(%s) = %v, want %v", v.Canonical(), got, found)
	}
	return found
}

// FuzzDigests compares the search in canonical text with a walk through the structure. Digests decide quotas, so a
// sender must be able neither to hide one nor to feign one.
func FuzzDigests(f *testing.F) {
	// One character stands for each part of a digest, so that small mutations rearrange the parts.
	sum := strings.Repeat("ab", 32)
	digest := `{"entropy":0.5,"length":3,"sha256":"` + sum + `"}`
	parts := strings.NewReplacer("D", digest, "Q", strconv.Quote(digest), "H", sum,
		"N", `"entropy":`, "L", `"length":`, "S", `"sha256":`)

	for _, seed := range []string{
		`D`, `[D,{"a":D,"b":[[D]]},D]`, `{ S"H", L1, "\u0065ntropy":1 }`, `null`,
		// Strings and names that contain a part of the pattern.
		`Q`, `{Q:Q}`, `{"a":"{",N0,L1,S"H"}`, `{"a{":D,"{":D}`, `["{","entropy","\\",D,"\\{",D]`,
		`{"a{\"entropy":0,L1,S"H"}`, `{N0,L1,S"H\"}"}`, `{N",",L",",S"}"}`,
		// Parts in different objects, and too many or too few fields.
		`{ND,LD,SD}`, `{N{N{ND}},L1,S"H"}`, `{"a":{N0},L1,S"H"}`, `{"a":{N0,L1},S"H"}`,
		`{N0,"f":1,L1,S"H"}`, `{N0,L1,"m":1,S"H"}`, `{N0,L1,S"H","z":"H"}`, `{N0,S"H"}`,
		// Values at and beyond their limits.
		`[{N0,L0,S"H"},{N1,L65536,S"H"},{N1,L65537,S"H"},{N0,L1.0,S"H"},{N0,L1e2,S"H"},{N0,L"1",S"H"}]`,
		`[{N-0.0,L1,S"H"},{N-0.1,L1,S"H"},{N1.01,L1,S"H"},{N1e-7,L1,S"H"},{Nnull,L1,S"H"},{N"0",L1,S"H"}]`,
		`[{N0,L1,S"H0"},{N0,L1,S""},{N0,L1,S["H"]}]`,
	} {
		parse(f, parts.Replace(seed))
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, text string) {
		if v, err := pci.Parse([]byte(parts.Replace(text)), pci.Limits{}); err == nil {
			walkDigests(t, v)
		}
	})
}
