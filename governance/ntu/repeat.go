package ntu

// Text is a sequence of words. Texts with the same source are counted once.
type Text struct {
	Source string
	Words  []string
}

// Position identifies a word by its text index and word index.
type Position struct{ Text, Word int }

// Repeat is a maximal repeated word sequence: extending it in either direction would reduce its number of occurrences.
type Repeat struct {
	Length    int        // in words
	Positions []Position // start of each occurrence; shared between repeats and must not be modified
}

// FindRepeats returns the maximal word sequences that recur in texts, are at least wordsMin words long and occur in at
// least sourcesMin sources. Both minimums must be positive. Repeats are sorted lexicographically, with words ranked by
// first appearance, except that a repeat follows any longer repeats that start with it. The steps result is the total
// number of loop iterations, with which tests check the complexity.
func FindRepeats(texts []Text, wordsMin, sourcesMin int) (repeats []Repeat, steps int64) {
	var rf repeatFinder
	rf.concatenate(texts)
	rf.buildSuffixArray()
	repeats = rf.collectRepeats(rf.lcpArray(), wordsMin, sourcesMin)
	return repeats, rf.steps
}

// repeatFinder finds maximal repeats with a suffix array over the concatenated texts. A position is an index into
// symbols, and a row is an index into suffixArray.
type repeatFinder struct {
	symbols     []int
	positions   []Position // the text and word at each position
	sources     []int      // the source ID of each text
	suffixArray []int      // the starting positions of all suffixes, in sorted order
	rank        []int      // for each position, the first row whose suffix has the same prefix so far
	steps       int64
}

// concatenate joins the texts into one sequence of integer symbols, over which the suffix array is built. A word's
// symbol is the position of its first occurrence.
func (rf *repeatFinder) concatenate(texts []Text) {
	words := map[string]int{}
	sources := map[string]int{}
	for i, text := range texts {
		rf.sources = append(rf.sources, internID(sources, text.Source, i))
		for j, word := range text.Words {
			rf.symbols = append(rf.symbols, internID(words, word, len(rf.symbols)))
			rf.positions = append(rf.positions, Position{i, j})
		}

		// End each text with a unique separator, so that no repeat spans two texts.
		rf.symbols = append(rf.symbols, len(rf.symbols))
		rf.positions = append(rf.positions, Position{i, len(text.Words)})
	}
	rf.steps += int64(len(rf.symbols))
}

// internID returns the ID that seen holds for name. If there is none, it stores and returns id.
func internID(seen map[string]int, name string, id int) int {
	if first, ok := seen[name]; ok {
		return first
	}
	seen[name] = id
	return id
}

// sortByFirstSymbol initializes suffixArray and rank with a counting sort of the suffixes by their first symbol. A
// suffix's rank is the first index in suffixArray of a suffix with the same symbol.
func (rf *repeatFinder) sortByFirstSymbol() {
	size := len(rf.symbols)
	starts := make([]int, size+1)
	for _, symbol := range rf.symbols {
		starts[symbol+1]++
		rf.steps++
	}
	for symbol := range size {
		starts[symbol+1] += starts[symbol]
		rf.steps++
	}

	rf.suffixArray = make([]int, size)
	rf.rank = make([]int, size)
	filled := make([]int, size)
	for at, symbol := range rf.symbols {
		rf.rank[at] = starts[symbol]
		rf.suffixArray[starts[symbol]+filled[symbol]] = at
		filled[symbol]++
		rf.steps++
	}
}

// buildSuffixArray sorts all suffixes by prefix doubling (Manber and Myers, 1993). Each round sorts them by their first
// 2·half symbols, until every suffix has its own bucket. Positions wrap around, which does not affect the order,
// because the last symbol is unique and ends every comparison.
func (rf *repeatFinder) buildSuffixArray() {
	rf.sortByFirstSymbol()

	size := len(rf.symbols)
	order := make([]int, size)
	rank := make([]int, size)
	filled := make([]int, size)
	for half, buckets := 1, 0; buckets < size; half *= 2 {
		// The second halves are already sorted. Visiting them in that order sorts each bucket of equal first halves.
		for _, second := range rf.suffixArray {
			at := (second - half + size) % size
			bucket := rf.rank[at]
			order[bucket+filled[bucket]] = at
			filled[bucket]++
			rf.steps++
		}

		// Assign new ranks. A bucket starts wherever the ranks of the two halves change.
		buckets = 0
		start := 0
		previous := [2]int{-1, -1}
		for row, at := range order {
			if halves := [2]int{rf.rank[at], rf.rank[(at+half)%size]}; halves != previous {
				previous = halves
				start = row
				buckets++
			}
			rank[at] = start
			filled[row] = 0
			rf.steps++
		}

		rf.suffixArray, order = order, rf.suffixArray
		rf.rank, rank = rank, rf.rank
	}
}

// lcpArray returns, for each row of the suffix array, the length of the longest common prefix (LCP) of its suffix and
// the next row's. It uses Kasai's algorithm (2001): from one position to the next, the LCP shrinks by at most one, so
// no comparison restarts from zero.
func (rf *repeatFinder) lcpArray() []int {
	lcp := make([]int, len(rf.symbols))
	length := 0
	for at, row := range rf.rank {
		rf.steps++
		if row == len(rf.suffixArray)-1 {
			continue
		}

		for next := rf.suffixArray[row+1]; rf.symbols[at+length] == rf.symbols[next+length]; length++ {
			rf.steps++
		}
		lcp[row] = length
		length = max(length-1, 0)
	}
	return lcp
}

// collectRepeats returns the maximal repeats that have at least wordsMin words and occur in at least sourcesMin
// sources. It enumerates the LCP intervals: ranges of rows in the suffix array whose suffixes have a longer common
// prefix (LCP) with each other than with the neighboring rows. Such a prefix cannot be extended to the right.
func (rf *repeatFinder) collectRepeats(lcp []int, wordsMin, sourcesMin int) (repeats []Repeat) {
	type interval struct{ firstRow, length int }
	stack := []interval{{}} // the open intervals, by increasing prefix length
	positions := make([]Position, len(rf.suffixArray))
	tooFewSourcesFrom := rf.sourceWindowStarts(sourcesMin)
	samePrecedingFrom := 0 // the suffixes from this row on are all preceded by the same symbol

	for row, at := range rf.suffixArray {
		rf.steps++
		positions[row] = rf.positions[at]
		if rf.precedingSymbol(row) != rf.precedingSymbol(samePrecedingFrom) {
			samePrecedingFrom = row
		}

		// Close each interval whose prefix the next row does not share.
		firstRow := row
		for stack[len(stack)-1].length > lcp[row] {
			rf.steps++
			ended := stack[len(stack)-1]
			stack = stack[:len(stack)-1]
			firstRow = ended.firstRow

			// The prefix cannot be extended to the left either if its occurrences follow different symbols.
			if ended.length >= wordsMin && firstRow < samePrecedingFrom && firstRow < tooFewSourcesFrom[row] {
				repeats = append(repeats, Repeat{Length: ended.length, Positions: positions[firstRow : row+1 : row+1]})
			}
		}

		if stack[len(stack)-1].length < lcp[row] {
			stack = append(stack, interval{firstRow, lcp[row]})
		}
	}
	return repeats
}

// precedingSymbol returns the symbol before the suffix in row. For position 0, it wraps around to the last separator.
func (rf *repeatFinder) precedingSymbol(row int) int {
	return rf.symbols[(rf.suffixArray[row]+len(rf.symbols)-1)%len(rf.symbols)]
}

// sourceWindowStarts returns, for each row of the suffix array, the start of the longest range of rows that ends there
// and whose suffixes come from fewer than sourcesMin distinct sources of text. A range that starts earlier has enough.
// It uses a sliding window.
func (rf *repeatFinder) sourceWindowStarts(sourcesMin int) []int {
	sourceOf := func(row int) int { return rf.sources[rf.positions[rf.suffixArray[row]].Text] }
	firstRows := make([]int, len(rf.suffixArray))
	rowsBySource := make([]int, len(rf.sources))
	first := 0
	distinct := 0

	for row := range rf.suffixArray {
		rf.steps++
		rowsBySource[sourceOf(row)]++
		if rowsBySource[sourceOf(row)] == 1 {
			distinct++
		}

		for ; distinct >= sourcesMin; first++ {
			rf.steps++
			rowsBySource[sourceOf(first)]--
			if rowsBySource[sourceOf(first)] == 0 {
				distinct--
			}
		}
		firstRows[row] = first
	}
	return firstRows
}
