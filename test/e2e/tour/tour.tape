# make recording plays this file with VHS, https://github.com/charmbracelet/vhs.
# A test compares the transcript with the current output, and so notices a stale recording.
Output docs/images/tour.gif

Set Shell bash
Set Width 1320
Set Height 440
Set Padding 16
Set FontSize 15
Set LetterSpacing 0
Set Framerate 5
Set CursorBlink false

Hide
Type "clear; PAUSE=2 test/e2e/run.sh | tee test/e2e/tour/transcript.txt | GREP_COLORS='mt=1;36' grep --color -E '^[$].*|$'"
Enter
Wait+Screen@2m /simulated/
Show

Wait+Line@90s />\s*$/
Sleep 4s
