ARG IMAGE=busybox:1.36
FROM ${IMAGE} AS render
ARG RELEASE
COPY page.txt /page.txt
RUN sed "s/RELEASE/$RELEASE/" /page.txt > /index.html

FROM ${IMAGE} AS production
COPY --from=render /index.html /www/index.html
CMD ["sh", "-c", "trap 'exit 0' TERM; httpd -f -p 80 -h /www & wait"]

FROM production AS development
RUN echo "development" > /www/index.html
