// Command regexp prints seeded random patterns, each with texts and whether Go's regexp matches them, as JSON lines.
package main

import (
	"encoding/json"
	"log"
	"math/rand"
	"os"
	"regexp"
	"strconv"
	"strings"
)

var (
	random = rand.New(rand.NewSource(61))
	// Several have a third case, or their other case is outside ASCII.
	letters = strings.Split("a b k K \u212a s S \u017f ü Ü σ ς Σ ß \u1e9e i İ ı 1 ٣ _ < > { } - ] & é 😀", " ")
	blanks  = []string{" ", "\n", "\r", "\t", "\v", "\f", "\u00a0"}
	escapes = strings.Fields(`\d \D \s \S \w \W \< \> \. \- \_ \n \v \x4b \x{fc} \101 \0 \p{Greek} \P{Greek} \p{^Nd}`)
	others  = strings.Fields(`. ^ $ \A \z \b \B \b{start} \Q<.\E a{,2} a{01} { (?i) (?-i) (?s) (?m) (?U)`)
	items   = strings.Fields(`a-k K-S à-ÿ α-ω [:alpha:] [:^upper:] [:space:] [:word:] && -- [ ^`)
	groups  = strings.Fields(`( (?: (?i: (?-i: (?s: (?m: (?P<n>`)
	repeats = strings.Fields(`* + ? *? {2} {0,2} {1,}`)
)

func pick(choices []string) string { return choices[random.Intn(len(choices))] }

func atom(depth int) string {
	switch kind := random.Intn(10); {
	case kind < 2:
		return pick(escapes)
	case kind < 4:
		return pick(others)
	case kind < 6:
		class := pick([]string{"[", "[", "[^"})
		for range 1 + random.Intn(3) {
			class += pick([]string{pick(letters), pick(items), pick(escapes)})
		}
		return class + "]"
	case kind == 6 && depth < 2:
		return pick(groups) + sequence(depth+1) + pick([]string{"", "|" + sequence(depth+1)}) + ")"
	}
	return pick(letters)
}

func sequence(depth int) string {
	pattern := ""
	for range 1 + random.Intn(3-depth) {
		pattern += atom(depth) + pick([]string{"", "", "", pick(repeats)})
	}
	return pattern
}

func main() {
	count, err := strconv.Atoi(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	output := json.NewEncoder(os.Stdout)
	for count > 0 {
		pattern := pick([]string{"", "(?i)"}) + pick([]string{"", "^"}) + sequence(0)
		compiled, err := regexp.Compile(pattern)
		if err != nil {
			continue
		}
		texts := map[string]bool{}
		for range 40 {
			text := ""
			for range random.Intn(4) {
				text += pick([]string{pick(letters), pick(letters), pick(letters), pick(blanks), "A"})
			}
			texts[text] = compiled.MatchString(text)
		}
		if err := output.Encode(map[string]any{"pattern": pattern, "texts": texts}); err != nil {
			log.Fatal(err)
		}
		count--
	}
}
