#!/bin/sh
# start-study.sh FOLDER [OPTION...]: runs a site of a study. If the folder holds no study yet, the
# site accepts the terms and joins with the ticket in the file STUDY_TICKET and the images in
# STUDY_DATA. A founder runs `p2pgan study new FOLDER` once before.
#
# Tested (tests/tools/test_deploy.py): the command lines that come of it, before and after a join.
set -eu
folder=$1
shift
if [ -e "$folder/study/site.json" ]; then
    exec p2pgan study run "$folder" "$@"
fi
ticket=$(cat "${STUDY_TICKET:?name the file that holds the ticket}")
exec p2pgan study join "$folder" "$ticket" --data "${STUDY_DATA:?name the images}" --yes "$@"
