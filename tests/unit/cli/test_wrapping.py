"""What a terminal shows can be pasted."""

from opensvc_hb.cli.hbmgr.asking import wrap_text
from opensvc_hb.cli.wrapping import wrap_lines

VOLUME = f"/var/lib/docker/volumes/{'f' * 64}/_data"


def test_indented_command_is_never_wrapped():
    command = f"    mount --bind /srv/stacks-disk/.hbmgr{VOLUME} {VOLUME}"
    assert wrap_text(command, 80) == command


def test_path_and_command_inside_a_sentence_stay_on_one_line():
    command = f"hbmgr move-data stacks {VOLUME} --data-from n1"
    sentence = f"{VOLUME} will not move. To move it, run  {command}  on n1, which has the data."
    for lines in (wrap_lines("note  ", 6, sentence), wrap_text(sentence, 80).splitlines()):
        assert VOLUME in lines[0]
        assert command in map(str.strip, lines)
