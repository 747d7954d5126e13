ARG IMAGE=busybox:1.36
FROM ${IMAGE}
COPY start.sh /start.sh
ENTRYPOINT ["sh", "/start.sh"]
